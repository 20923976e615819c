import "reflect-metadata";
import assert from "node:assert/strict";
import { DataSource, EntitySchema } from "typeorm";

const Author = new EntitySchema({
  name: "author",
  columns: {
    id: { type: "int", primary: true, generated: true },
    email: { type: "varchar", length: 80, unique: true },
    name: { type: "text", default: "anonymous" },
  },
});

const Post = new EntitySchema({
  name: "post",
  columns: {
    id: { type: "uuid", primary: true, generated: "uuid" },
    title: { type: "varchar", length: 30 },
    price: { type: "numeric", precision: 8, scale: 2, default: 0 },
    state: { type: "enum", enum: ["draft", "published"], default: "draft" },
    tags: { type: "text", array: true, nullable: true },
    created: { type: "timestamptz", createDate: true },
  },
  relations: { author: { type: "many-to-one", target: "author", onDelete: "CASCADE" } },
  indices: [{ columns: ["author", "title"] }],
  checks: [{ expression: "price >= 0" }],
});

const source = new DataSource({ type: "postgres", url: process.env.DATABASE_URL, entities: [Author, Post] });

const actions = {
  async write() {
    await source.synchronize();
    const authors = source.getRepository(Author);
    const author = await authors.save({ email: "ada@example.com" });
    await authors.upsert({ email: author.email, name: "Ada Lovelace" }, ["email"]);
    const posts = source.getRepository(Post);
    await posts.save(["a", "b", "c"].map((title) => ({ title, author, tags: [title] })));
    const [page, total] = await posts.findAndCount({ relations: { author: true }, order: { title: "DESC" }, take: 2 });
    assert.equal(total, 3);
    assert.deepEqual(
      page.map((post) => `${post.title} by ${post.author.name}`),
      ["c by Ada Lovelace", "b by Ada Lovelace"],
    );
  },
  async compare() {
    const { upQueries } = await source.driver.createSchemaBuilder().log();
    assert.deepEqual(upQueries, []);
  },
  drop: () => source.dropDatabase(),
};

await source.initialize();
await actions[process.argv[2]]();
await source.destroy();
