// redis-om for Node, on JSON documents and on hashes. Usage: node redis_om.mjs PORT
import assert from "node:assert/strict";
import { createClient } from "redis";
import { EntityId, Repository, Schema } from "redis-om";

const fields = {
  title: { type: "text", sortable: true },
  artist: { type: "string" },
  genres: { type: "string[]" },
  year: { type: "number", sortable: true },
  sold: { type: "boolean" },
  added: { type: "date" },
  shop: { type: "point" },
};

const albums = {
  a: {
    title: "The Butterfly Effect",
    artist: "Ann-Marie & Co.",
    genres: ["rock", "jazz"],
    year: 1999,
    sold: true,
    added: new Date("2020-01-01"),
    shop: { longitude: 12.5, latitude: 41.9 },
  },
  b: {
    title: "Running Water",
    artist: "Bob",
    genres: ["jazz"],
    year: 2005,
    sold: false,
    added: new Date("2024-01-01"),
    shop: { longitude: 2.35, latitude: 48.85 },
  },
};

const client = createClient({ url: `redis://127.0.0.1:${process.argv[2]}` });
await client.connect();

for (const dataStructure of ["JSON", "HASH"]) {
  const name = `album${dataStructure}`;
  const repository = new Repository(new Schema(name, fields, { dataStructure }), client);
  await repository.createIndex();
  for (const [id, album] of Object.entries(albums)) {
    await repository.save(id, album);
  }
  const where = (field) => repository.search().where(field);
  const finds = async (search, expected) => {
    const found = await search.return.all();
    assert.equal(found.map((album) => album[EntityId]).sort().join(""), expected, search.query);
  };

  await finds(where("artist").equals("Ann-Marie & Co."), "a");
  await finds(where("genres").containsOneOf("jazz", "pop"), "ab");
  await finds(where("year").between(2000, 2010), "b");
  await finds(where("sold").is.true().or("year").gt(2000), "ab");
  await finds(where("genres").contains("jazz").and("artist").not.equals("Bob"), "a");
  await finds(where("added").after(new Date("2022-01-01")), "b");
  await finds(where("shop").inRadius((it) => it.origin(12.4, 41.9).radius(20).kilometers), "a");
  await finds(where("title").matchesExactly("running water"), "b");
  assert.equal(await repository.search().return.count(), 2);
  assert.equal((await repository.search().sortDescending("year").return.first()).year, 2005);
  assert.equal(await repository.search().return.minId("year"), "a");

  // A changed schema makes it drop the index and create another.
  const more = { ...fields, label: { type: "string" } };
  const changed = new Repository(new Schema(name, more, { dataStructure }), client);
  await changed.createIndex();
  await changed.save("c", { label: "blue" });
  await finds(changed.search().where("label").equals("blue"), "c");
  await changed.remove("c");
  assert.equal(await changed.search().return.count(), 2);

  await finds(where("title").matches("buttrfly", { fuzzyMatching: true }), "a");
  // It sends these words in single quotes.
  await finds(where("title").matches("butterflies"), "a");
  await changed.dropIndex();
}

await client.quit();
console.log("ok");
