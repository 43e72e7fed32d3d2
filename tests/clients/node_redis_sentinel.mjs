// node-redis configured for Sentinel: `node_redis_sentinel.mjs KEY OPTIONS HOST:PORT...`.
//
// Keeps setting KEY to the address of its master, until its standard input is closed. OPTIONS are
// more options of the client, as JSON.

import { setTimeout } from "node:timers/promises";

import { createSentinel } from "redis";

process.stdin.on("end", () => process.exit()).resume();

const [key, options, ...addresses] = process.argv.slice(2);
const sentinelRootNodes = addresses
  .map((address) => address.split(":"))
  .map(([host, port]) => ({ host, port: Number(port) }));
const client = createSentinel({ name: "mymaster", sentinelRootNodes, ...JSON.parse(options) });
const report = (error) => console.error(`${key}: ${error}`);
await client.on("error", report).connect();

for (;;) {
  const master = client.getMasterNode();
  await client.set(key, `${master?.host}:${master?.port}`).catch(report);
  await setTimeout(20);
}
