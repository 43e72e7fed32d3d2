// Adds jobs to a new BullMQ queue and then processes them, 50 at a time. Prints both rates.

import { randomUUID } from "node:crypto";

import { Queue, Worker } from "bullmq";

const CONCURRENCY = 50;
const [port, jobs] = process.argv.slice(-2).map(Number);
const connection = { host: "127.0.0.1", port };
const prefix = process.env.PREFIX;
const queue = new Queue(randomUUID().slice(0, 8), { connection, prefix });
await queue.waitUntilReady();

/** @param {() => Promise<unknown>} work */
async function printRate(work) {
  const began = performance.now();
  await work();
  console.log((1000 * jobs) / (performance.now() - began));
}

let added = 0;
async function produce() {
  while (added < jobs) await queue.add("double", { number: added++ });
}
await printRate(() => Promise.all(Array.from({ length: CONCURRENCY }, produce)));

const options = { connection, prefix, concurrency: CONCURRENCY, autorun: false };
const worker = new Worker(queue.name, async ({ data }) => 2 * data.number, options);
let completed = 0;
const finished = new Promise((resolve, reject) => {
  worker.on("completed", () => ++completed === jobs && resolve(completed));
  worker.on("error", reject);
});
await worker.waitUntilReady();
await printRate(() => Promise.race([finished, worker.run()]));
await worker.close();
await queue.close();
