// LangChain.js's vector store, with node-redis 4. Usage: node langchain.mjs PORT
import assert from "node:assert/strict";
import { Document } from "@langchain/core/documents";
import { Embeddings } from "@langchain/core/embeddings";
import { RedisVectorStore } from "@langchain/redis";
import { createClient, SchemaFieldTypes } from "redis";

// A text's vector counts its letters, so the test needs no model.
class Letters extends Embeddings {
  async embedQuery(text) {
    return [..."abcdefghijklmnopqrstuvwxyz"].map((letter) => text.split(letter).length - 1);
  }

  async embedDocuments(texts) {
    return Promise.all(texts.map((text) => this.embedQuery(text)));
  }
}

const redisClient = createClient({ url: `redis://127.0.0.1:${process.argv[2]}` });
await redisClient.connect();
const store = new RedisVectorStore(new Letters({}), { redisClient, indexName: "notes" });
const note = (pageContent, topic) => new Document({ pageContent, metadata: { topic } });
const texts = (documents) => documents.map((document) => document.pageContent);

assert.equal(await store.checkIndexExists(), false);
await store.addDocuments([note("buy milk", "shop"), note("the disk is full", "work")]);
// The store numbers its keys by FT.INFO's count, so a wrong one would overwrite a document.
await store.addDocuments([note("call the dentist", "health")]);
assert.equal(await store.checkIndexExists(), true);

const info = await redisClient.ft.info("notes");
assert.equal(info.indexName, "notes");
assert.equal(Number(info.numDocs), 3);
assert.deepEqual(info.indexDefinition.prefixes, ["doc:notes:"]);
const names = info.attributes.map((attribute) => attribute.attribute);
assert.deepEqual(names, ["content_vector", "content", "metadata"]);

const [[nearest, distance]] = await store.similaritySearchWithScore("the disk is full", 1);
assert.equal(nearest.pageContent, "the disk is full");
assert.deepEqual(nearest.metadata, { topic: "work" });
assert.equal(distance, 0);
assert.equal((await store.similaritySearch("milk", 10)).length, 3);
assert.deepEqual(texts(await store.asRetriever(1).invoke("dentist")), ["call the dentist"]);

await store.delete({ ids: ["0"] });
assert.equal((await store.similaritySearch("milk", 10)).length, 2);
await store.delete({ deleteAll: true });
assert.equal(await store.checkIndexExists(), false);
assert.equal(await redisClient.dbSize(), 0);

const customSchema = { year: { type: SchemaFieldTypes.NUMERIC, SORTABLE: true } };
const dated = new RedisVectorStore(new Letters({}), { redisClient, indexName: "d", customSchema });
await dated.addDocuments([new Document({ pageContent: "old", metadata: { year: 1999 } })]);
const [found] = await dated.similaritySearch("old", 1);
assert.equal(found.metadata.year, 1999);

await redisClient.quit();
console.log("ok");
