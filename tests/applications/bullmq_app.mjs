// BullMQ: a producer, or with the argument `work` a worker.

import assert from "node:assert/strict";

import { Queue, QueueEvents, Worker } from "bullmq";

import { produce, record, url } from "./journal.mjs";

const { hostname, port } = new URL(url);
// 2 repeats a write that the source of a cut-over has refused. BullMQ would fail the job instead.
const reconnectOnError = (error) => (error.message.includes("NOREPLICAS") ? 2 : false);
const connection = { host: hostname, port: Number(port), reconnectOnError };

/** @param {import("bullmq").Job<{ number: number }>} job */
async function double({ data: { number } }) {
  record(`done ${number}`);
  return 2 * number;
}

if (process.argv[2] === "work") {
  // With the defaults, a job whose fetch got no reply returns after up to a minute.
  const stalls = { lockDuration: 5000, stalledInterval: 1000, maxStalledCount: 100 };
  const worker = new Worker("jobs", double, { connection, concurrency: 2, ...stalls });
  worker.on("error", console.error);
} else {
  const queue = new Queue("jobs", { connection });
  // Plain, delayed and prioritized jobs wait under different keys.
  const kinds = [{}, { delay: 50 }, { priority: 1 }];
  await produce((number) => queue.add("double", { number }, kinds[number % kinds.length]));
  // The result arrives in a stream, which is read from its start so that no event is missed.
  const events = new QueueEvents("jobs", { connection, lastEventId: "0" });
  const job = await queue.add("double", { number: -21 });
  assert.equal(await job.waitUntilFinished(events, 120_000), -42);
  await events.close();
  await queue.close();
}
