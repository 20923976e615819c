const { PrismaPg } = require("@prisma/adapter-pg");
const { defineConfig } = require("prisma/config");

// With the JavaScript engine, Prisma downloads no native binaries.
module.exports = defineConfig({
  experimental: { adapter: true },
  engine: "js",
  schema: "schema.prisma",
  adapter: async () => new PrismaPg({ connectionString: process.env.DATABASE_URL }),
});
