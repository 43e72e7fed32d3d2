// ioredis and node-redis read from followers with the settings in docs/clients.md:
// `follower_reads.mjs HOST:PORT...`, with every store of a cluster of three.

import assert from "node:assert/strict";

import Redis from "ioredis";
import { createCluster } from "redis";

const addresses = process.argv.slice(2).map((address) => address.split(":"));
const nodes = addresses.map(([host, port]) => ({ host, port: Number(port) }));
const stores = nodes.map((node) => new Redis(node));

/** Reads one key many times; every store must have answered some of the reads. */
async function check(name, client) {
  await client.set(name, "v");
  await Promise.all(stores.map((store) => store.config("RESETSTAT")));
  for (let read = 0; read < 200; read += 1) assert.equal(await client.get(name), "v");
  for (const store of stores) {
    const stats = await store.info("commandstats");
    assert.match(stats, /cmdstat_get:calls=[1-9]/, `${name} has not read from every store`);
  }
}

const ioredis = new Redis.Cluster([nodes[0]], {
  scaleReads: "all",
  redisOptions: { connectionName: "follower-reads" },
});
await check("ioredis", ioredis);
ioredis.disconnect();

const nodeRedis = createCluster({
  rootNodes: [{ socket: nodes[0] }],
  useReplicas: true,
  defaults: { name: "follower-reads" },
});
await nodeRedis.connect();
await check("node-redis", nodeRedis);
nodeRedis.destroy();

stores.forEach((store) => store.disconnect());
console.log("ok");
