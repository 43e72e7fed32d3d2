// ioredis configured for Sentinel: `ioredis_sentinel.mjs HOST:PORT...`. See redis_py_sentinel.py,
// which does the same.

import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";

import Redis from "ioredis";

const addresses = process.argv.slice(2).map((address) => address.split(":"));
const sentinels = addresses.map(([host, port]) => ({ host, port: Number(port) }));
const options = { failoverDetector: true, sentinelCommandTimeout: 3000 };
const client = new Redis({ sentinels, name: "mymaster", ...options });
client.on("error", () => {});
// ioredis gives up for good if +switch-master arrives while it is asking the sentinels.
client.on("end", () => client.connect().catch(() => {}));

let isCalm = false;
process.stdin.on("end", () => (isCalm = true)).resume();

const acknowledged = [];
for (let number = 0; !isCalm; number += 1) {
  await client.sadd("node", number).then(() => acknowledged.push(`${number}`), () => {});
  await setTimeout(5);
}

const found = new Set(await client.smembers("node"));
assert.deepEqual(acknowledged.filter((number) => !found.has(number)), []);
console.log((await client.info("server")).match(/tcp_port:(\d+)/)[1]);
process.exit();
