import assert from "node:assert/strict";
import { asc, desc, eq } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import * as schema from "./schema.mjs";

const { authors, posts } = schema;
const db = drizzle(process.env.DATABASE_URL, { schema });
const written = new Date("2024-05-06T07:08:09Z");

const emails = [{ email: "ada@example.com" }, { email: "bob@example.com" }];
const [ada] = await db.insert(authors).values(emails).returning();
await db.insert(posts).values([
  { author: ada.id, meta: { tags: ["sql"] }, written },
  { author: ada.id, status: "published" },
]);

const withPosts = await db.query.authors.findMany({
  columns: { email: true },
  orderBy: asc(authors.email),
  with: { posts: { columns: { status: true, meta: true, written: true }, orderBy: desc(posts.status), limit: 5 } },
});
assert.deepEqual(withPosts, [
  {
    email: "ada@example.com",
    posts: [
      { status: "published", meta: null, written: null },
      { status: "draft", meta: { tags: ["sql"] }, written },
    ],
  },
  { email: "bob@example.com", posts: [] },
]);

const nested = await db.query.posts.findFirst({
  where: eq(posts.status, "published"),
  with: { writer: { with: { posts: true } } },
});
assert.equal(nested.writer.email, "ada@example.com");
assert.equal(nested.writer.posts.length, 2);

await db.$client.end();
