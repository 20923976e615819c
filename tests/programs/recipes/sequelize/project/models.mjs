import assert from "node:assert/strict";
import { DataTypes, Op, Sequelize } from "sequelize";

const database = new Sequelize(process.env.DATABASE_URL, { logging: false, define: { underscored: true } });
const Author = database.define("author", {
  email: { type: DataTypes.STRING, unique: true, allowNull: false },
  role: { type: DataTypes.ENUM("reader", "editor"), defaultValue: "reader" },
});
const Post = database.define(
  "post",
  { title: DataTypes.TEXT, meta: DataTypes.JSONB, tags: DataTypes.ARRAY(DataTypes.TEXT) },
  { paranoid: true, indexes: [{ fields: ["meta"], using: "gin", operator: "jsonb_path_ops" }] },
);
Author.hasMany(Post, { onDelete: "CASCADE" });

await database.sync();
await database.sync({ alter: true });

const where = { email: "ada@a.test" };
const outcomes = await Promise.all([1, 2, 3].map(() => Author.findOrCreate({ where })));
assert.equal(outcomes.filter(([, created]) => created).length, 1);
const [author] = await Author.upsert({ ...where, role: "editor" });
await Post.bulkCreate(["a", "b"].map((title) => ({ title, authorId: author.id, meta: { title }, tags: [title] })));

const found = await Author.findAndCountAll({
  include: { model: Post, where: { meta: { [Op.contains]: { title: "b" } }, tags: { [Op.overlap]: ["b", "z"] } } },
  limit: 5,
});
assert.deepEqual(
  found.rows.map((row) => [row.role, row.posts.map((post) => post.title)]),
  [["editor", ["b"]]],
);
await Post.destroy({ where: { title: "a" } });
assert.equal(await Post.count(), 1);

const schema = database.getQueryInterface();
assert.deepEqual((await schema.describeTable("authors")).role.special, ["reader", "editor"]);
assert.deepEqual((await schema.showIndex("posts")).map((index) => index.name).sort(), ["posts_meta", "posts_pkey"]);
await database.close();
