const assert = require("node:assert/strict");
const knex = require("knex")(require("./knexfile"));

async function main() {
  const email = "ada@example.com";
  const [{ id }] = await knex("authors").insert({ email, name: "Ada" }).returning("id");
  const merged = await knex("authors").insert({ email, name: "Ada L." }).onConflict("email").merge().returning("id");
  assert.deepEqual(merged, [{ id }]);

  await knex.transaction(async (transaction) => {
    const [author] = await transaction("authors").where({ id }).forUpdate();
    assert.equal(await transaction("authors").where({ id }).update({ karma: author.karma + 5 }), 1);
    await transaction("posts").insert(["b", "a"].map((title) => ({ author_id: id, title })));
  });
  await assert.rejects(knex("posts").insert({ author_id: id + 1000 }), { code: "23503" });

  const joined = await knex("posts").join("authors", "authors.id", "author_id").select("name", "title").orderBy("title");
  assert.deepEqual(joined, [
    { name: "Ada L.", title: "a" },
    { name: "Ada L.", title: "b" },
  ]);

  const columns = await knex("authors").columnInfo();
  assert.deepEqual(columns.name, { type: "character varying", maxLength: 100, nullable: false, defaultValue: null });
  assert.equal(columns.karma.type, "integer");
}

main().finally(() => knex.destroy());
