// ioredis's Cluster while leaders move: `ioredis_cluster.mjs HOST:PORT ROUND_JSON`. See redis_py_cluster.py, which
// does the same. Exits with a stack trace at the first wrong reply.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import Redis from "ioredis";

const [host, port] = process.argv[2].split(":");
const table = JSON.parse(readFileSync(process.argv[3], "utf8"));
const client = new Redis.Cluster([{ host, port: Number(port) }]);
// Without a listener an error on any connection would end the program.
client.on("error", () => {});

let isCalm = false;
process.stdin.on("end", () => (isCalm = true)).resume();

async function carryOut(steps, key) {
  for (const [words, expected] of steps) {
    const [name, ...rest] = words.map((word) => word.replaceAll("K}", `${key}}`));
    const reply = await client.call(name, ...rest);
    if (expected !== null) assert.deepEqual(reply, expected, `${name} ${rest}`);
  }
}

async function attempt(steps, key) {
  try {
    await carryOut(steps, key);
    return true;
  } catch (error) {
    if (error instanceof assert.AssertionError || error.message.startsWith("WRONGTYPE")) throw error;
    return false;
  }
}

const whole = [];
let number = 0;
while (!isCalm) {
  number += 1;
  if (await attempt(table.write, `js-${number}`)) whole.push(`js-${number}`);
}
const disturbed = number - whole.length;
await carryOut(table.write, "js-last");
for (const key of [...whole, "js-last"]) await carryOut(table.look, key);
console.log(`ok: ${whole.length} rounds, ${disturbed} disturbed`);
client.disconnect();
