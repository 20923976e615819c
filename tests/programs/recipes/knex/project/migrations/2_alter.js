exports.up = (knex) =>
  knex.schema.alterTable("authors", (table) => {
    table.string("name", 100).notNullable().alter();
    table.integer("karma").notNullable().defaultTo(0);
  });

exports.down = (knex) =>
  knex.schema.alterTable("authors", (table) => {
    table.dropColumn("karma");
    table.string("name", 20).nullable().alter();
  });
