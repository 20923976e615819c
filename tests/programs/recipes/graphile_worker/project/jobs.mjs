import assert from "node:assert/strict";
import { makeWorkerUtils, runOnce } from "graphile-worker";

const options = { connectionString: process.env.DATABASE_URL };
const utils = await makeWorkerUtils(options);
for (const n of [1, 2, 3]) await utils.addJob("square", { n }, { queueName: "serial" });
// The second job with the same key replaces the first.
for (const n of [4, 5]) await utils.addJob("square", { n }, { jobKey: "latest" });
await utils.addJob("fail", {}, { maxAttempts: 1 });
await utils.release();

const squares = [];
const taskList = {
  square: ({ n }) => void squares.push(n * n),
  fail() {
    throw new Error("no luck");
  },
};
// A worker asks for its next job before the last one is marked complete, and stops if the serial queue is still locked.
// Each pass runs at least one of that queue's three jobs.
for (let pass = 0; pass < 3; pass++) await runOnce({ ...options, concurrency: 3, taskList });
assert.deepEqual(
  squares.sort((a, b) => a - b),
  [1, 4, 9, 25],
);
