// BullMQ: a producer, or with the argument `work` a worker.

import assert from "node:assert/strict";

import { FlowProducer, Queue, QueueEvents, Worker } from "bullmq";

import { produce, record, url } from "./journal.mjs";

const { hostname, port } = new URL(url);
// 2 repeats a write that the source of a cut-over has refused. BullMQ would fail the job instead.
const reconnectOnError = (error) => (error.message.includes("NOREPLICAS") ? 2 : false);
const connection = { host: hostname, port: Number(port), reconnectOnError };
const options = { connection, prefix: process.env.HASH_TAG ?? "bull" };

/** @param {import("bullmq").Job<{ number: number }>} job */
async function double({ data: { number } }) {
  record(`done ${number}`);
  return 2 * number;
}

/** @param {import("bullmq").Job} job */
async function sum(job) {
  return Object.values(await job.getChildrenValues()).reduce((a, b) => a + b);
}

if (process.argv[2] === "work") {
  // With the defaults, a job whose fetch got no reply returns after up to a minute.
  const stalls = { lockDuration: 5000, stalledInterval: 1000, maxStalledCount: 100 };
  const worker = new Worker("jobs", double, { ...options, concurrency: 2, ...stalls });
  worker.on("error", console.error);
} else {
  const queue = new Queue("jobs", options);
  // Plain, delayed and prioritized jobs wait under different keys.
  const kinds = [{}, { delay: 50 }, { priority: 1 }];
  await produce((number) => queue.add("double", { number }, kinds[number % kinds.length]));
  // The result arrives in a stream, which is read from its start so that no event is missed.
  const events = new QueueEvents("jobs", { ...options, lastEventId: "0" });
  const job = await queue.add("double", { number: -21 });
  assert.equal(await job.waitUntilFinished(events, 120_000), -42);
  // The scripts of a flow use the keys of two queues together.
  const flows = new FlowProducer(options);
  const children = [-1, -2].map((number) => ({
    name: "double",
    queueName: "jobs",
    data: { number },
  }));
  const sums = new Worker("sums", sum, options);
  const sumEvents = new QueueEvents("sums", { ...options, lastEventId: "0" });
  const flow = await flows.add({ name: "sum", queueName: "sums", children });
  assert.equal(await flow.job.waitUntilFinished(sumEvents, 120_000), -6);
  for (const client of [flows, sums, sumEvents, events]) await client.close();
  await queue.close();
}
