exports.up = (knex) =>
  knex.schema
    .createTable("authors", (table) => {
      table.increments();
      table.string("email").notNullable().unique();
      table.string("name", 20);
    })
    .createTable("posts", (table) => {
      table.increments();
      table.integer("author_id").notNullable().references("authors.id").onDelete("CASCADE").index();
      table.string("title");
      table.timestamps(true, true);
    });

exports.down = (knex) => knex.schema.dropTable("posts").dropTable("authors");
