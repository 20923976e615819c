import assert from "node:assert/strict";
import { PgBoss } from "pg-boss";

const [queue, partition] = process.argv.slice(2);
const boss = new PgBoss(process.env.DATABASE_URL);
boss.on("error", (error) => {
  throw error;
});
await boss.start();
await boss.createQueue(queue, { partition: partition === "own" });

const numbers = [...Array(10).keys()];
for (const n of numbers) await boss.send(queue, { n });

const done = [];
async function work() {
  for (let jobs; (jobs = await boss.fetch(queue, { batchSize: 2 })).length; ) {
    for (const job of jobs) {
      await boss.complete(queue, job.id, { square: job.data.n ** 2 });
      done.push(job.data.n);
    }
  }
}
await Promise.all([work(), work(), work()]);
assert.deepEqual(done.sort(), numbers);
await boss.supervise(queue);
await boss.stop();
