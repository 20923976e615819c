import { relations } from "drizzle-orm";
import { index, integer, jsonb, pgEnum, pgTable, serial, text, timestamp } from "drizzle-orm/pg-core";

export const status = pgEnum("status", ["draft", "published"]);

export const authors = pgTable("authors", {
  id: serial().primaryKey(),
  email: text().notNull().unique(),
});

export const posts = pgTable(
  "posts",
  {
    id: serial().primaryKey(),
    author: integer().notNull().references(() => authors.id),
    status: status().notNull().default("draft"),
    meta: jsonb(),
    written: timestamp({ withTimezone: true }),
  },
  (table) => [index().on(table.author), index().on(table.written.desc())],
);

export const authorRelations = relations(authors, ({ many }) => ({ posts: many(posts) }));
export const postRelations = relations(posts, ({ one }) => ({
  writer: one(authors, { fields: [posts.author], references: [authors.id] }),
}));
