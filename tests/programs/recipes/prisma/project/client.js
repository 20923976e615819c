const assert = require("node:assert/strict");
const { PrismaPg } = require("@prisma/adapter-pg");
const { PrismaClient } = require("./generated");

const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) });
const titles = (posts) => posts.map((post) => post.title);

async function writes() {
  const email = "ada@example.com";
  const ada = await prisma.author.create({
    data: { email, name: "Ada", posts: { create: [{ title: "a" }, { title: "b" }, { title: "c" }] } },
    include: { posts: true },
  });
  assert.deepEqual(titles(ada.posts).sort(), ["a", "b", "c"]);

  const upsert = (email, name) => prisma.author.upsert({ where: { email }, create: { email, name }, update: { name } });
  assert.equal((await upsert(email, "Ada L.")).id, ada.id);
  assert.notEqual((await upsert("bob@example.com", "Bob")).id, ada.id);
  await assert.rejects(prisma.author.create({ data: { email, name: "Duplicate" } }), { code: "P2002" });
}

async function reads() {
  const authors = await prisma.author.findMany({
    include: { posts: { orderBy: { title: "desc" } }, _count: { select: { posts: true } } },
    orderBy: { email: "asc" },
  });
  assert.deepEqual(
    authors.map((author) => [author.name, author._count.posts, titles(author.posts)]),
    [
      ["Ada L.", 3, ["c", "b", "a"]],
      ["Bob", 0, []],
    ],
  );

  const first = await prisma.post.findFirst({ where: { title: "a" } });
  const page = await prisma.post.findMany({ cursor: { id: first.id }, skip: 1, take: 1, orderBy: { title: "asc" } });
  assert.deepEqual(titles(page), ["b"]);
}

({ writes, reads })[process.argv[2]]().finally(() => prisma.$disconnect());
