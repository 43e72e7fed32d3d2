// 64 tasks share one connection, as those of an application do.
// Arguments: the port, the seconds of a turn, and the names of requests. Prints the rate of each.
import Redis from "ioredis";

const [port, seconds, ...names] = process.argv.slice(1);
const redis = new Redis(Number(port));
const KEYS = 10000;
const TASKS = 64;
const value = "v".repeat(100);
const draw = (prefix) => `${prefix}:${Math.floor(Math.random() * KEYS)}`;

function checked(replies) {
  const failed = replies.find(([error]) => error);
  if (failed) throw failed[0];
}

const mix = (writes) => () =>
  Math.random() < writes ? redis.set(draw("key"), value) : redis.get(draw("key"));

const requests = {
  get: mix(0),
  set: mix(1),
  mix10: mix(0.1),
  mix50: mix(0.5),
  async multi() {
    const key = draw("count");
    checked(await redis.multi().incr(key).expire(key, 600).exec());
  },
  async ttl() {
    const key = draw("count");
    checked(await redis.pipeline().incr(key).ttl(key).exec());
  },
};

async function rate(request, milliseconds) {
  const began = performance.now();
  let done = 0;
  const task = async () => {
    do {
      await request();
      done += 1;
    } while (performance.now() - began < milliseconds);
  };
  await Promise.all(Array.from({ length: TASKS }, task));
  return (done * 1000) / (performance.now() - began);
}

const fill = redis.pipeline();
for (let key = 0; key < KEYS; key += 1) fill.set(`key:${key}`, value);
checked(await fill.exec());

for (const name of names) {
  // Node compiles the client's code meanwhile.
  await rate(requests[name], seconds * 250);
  console.log(await rate(requests[name], seconds * 1000));
}
redis.disconnect();
