// Three related entities. The argument names the step to run.
import assert from "node:assert/strict";
import { Migrator } from "@mikro-orm/migrations";
import { EntitySchema, LockMode, MikroORM } from "@mikro-orm/postgresql";

const id = { type: "integer", primary: true };
const Author = new EntitySchema({
  name: "Author",
  properties: {
    id: { type: "uuid", primary: true, defaultRaw: "gen_random_uuid()" },
    name: { type: "string", unique: true },
    books: { kind: "1:m", entity: () => Book, mappedBy: "author" },
  },
});
const Tag = new EntitySchema({
  name: "Tag",
  properties: { id, name: { type: "string", unique: true }, rank: { type: "integer", default: 0 } },
});
const Book = new EntitySchema({
  name: "Book",
  properties: {
    id,
    title: { type: "string", index: true },
    state: { enum: true, items: ["draft", "sold"], default: "draft" },
    facts: { type: "json", nullable: true },
    loans: { type: "integer", default: 0 },
    author: { kind: "m:1", entity: () => Author },
    tags: { kind: "m:n", entity: () => Tag },
  },
});
const orm = await MikroORM.init({
  clientUrl: process.env.DATABASE_URL,
  entities: [Author, Book, Tag],
  extensions: [Migrator],
  migrations: { path: "migrations", emit: "cjs" },
});

const steps = {
  async migrate() {
    await orm.migrator.create();
    await orm.migrator.up();
    assert.equal(await orm.schema.getUpdateSchemaSQL({ wrap: false }), "");
  },
  async work() {
    const em = orm.em.fork();
    const books = [{ title: "Emma", facts: { pages: 474 }, tags: [{ name: "novel" }] }, { title: "Persuasion" }];
    em.create(Author, { name: "Jane", books });
    await em.flush();
    const filter = { facts: { pages: { $gt: 400 } }, tags: { name: "novel" } };
    const [[book], count] = await orm.em.fork().findAndCount(Book, filter, { populate: ["author", "tags"], limit: 5 });
    assert.deepEqual([count, book.title, book.author.name], [1, "Emma", "Jane"]);
    await orm.em.fork().upsertMany(Tag, [{ name: "novel", rank: 1 }, { name: "poem", rank: 2 }]);
    assert.equal(await em.count(Tag, { rank: { $gt: 0 } }), 2);
    const lend = async (em) => {
      (await em.findOneOrFail(Book, book.id, { lockMode: LockMode.PESSIMISTIC_WRITE })).loans += 1;
    };
    await Promise.all(Array.from({ length: 8 }, () => orm.em.fork().transactional(lend)));
  },
  async drop() {
    await orm.schema.clear();
    assert.equal(await orm.em.fork().count(Book), 0);
    await orm.schema.drop();
  },
};
await steps[process.argv[2]]();
await orm.close();
