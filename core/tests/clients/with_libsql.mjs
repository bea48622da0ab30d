// Drives @libsql/client, and Drizzle with its migrations. Arguments: the URL and the token.
import assert from "node:assert/strict";
import fs from "node:fs";
import { createClient } from "@libsql/client";
import { drizzle } from "drizzle-orm/libsql";
import { migrate } from "drizzle-orm/libsql/migrator";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";

const client = createClient({ url: process.argv[2], authToken: process.argv[3] });
await client.executeMultiple("CREATE TABLE t (x UNIQUE); INSERT INTO t VALUES (1)");
await client.batch([{ sql: "INSERT INTO t VALUES (:x)", args: { x: 2 } }], "write");
await assert.rejects(client.batch(["INSERT INTO t VALUES (3)", "INSERT INTO t VALUES (1)"], "write"));
await assert.rejects(client.batch(["INSERT INTO t VALUES (3)"], "read"));
for (const [value, end] of [[4, "commit"], [8, "rollback"]]) {
  const transaction = await client.transaction("write");
  await transaction.execute({ sql: "INSERT INTO t VALUES (?)", args: [value] });
  await transaction[end]();
}
assert.equal((await client.execute("SELECT sum(x) AS n FROM t")).rows[0].n, 7);

const migrations = [
  "CREATE TABLE people (id INTEGER PRIMARY KEY)",
  "ALTER TABLE people ADD name TEXT",
];
fs.mkdirSync("migrations/meta", { recursive: true });
const entries = migrations.map((sql, idx) => {
  fs.writeFileSync(`migrations/m${idx}.sql`, sql);
  return { idx, when: idx + 1, tag: `m${idx}`, breakpoints: true };
});
fs.writeFileSync("migrations/meta/_journal.json", JSON.stringify({ entries }));
const orm = drizzle(client);
// The second run has to find that nothing is left to do.
await migrate(orm, { migrationsFolder: "migrations" });
await migrate(orm, { migrationsFolder: "migrations" });
const people = sqliteTable("people", { id: integer("id").primaryKey(), name: text("name") });
await orm.transaction((inside) => inside.insert(people).values({ name: "Ada" }));
assert.deepEqual(await orm.select().from(people), [{ id: 1, name: "Ada" }]);
client.close();
