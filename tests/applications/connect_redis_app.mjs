// Express sessions in connect-redis: each number is a visitor, who must be remembered at the end.

import assert from "node:assert/strict";
import { once } from "node:events";

import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { createClient } from "redis";

import { produce, record, url } from "./journal.mjs";

const client = await createClient({ url }).on("error", console.error).connect();
const store = new RedisStore({ client });
const app = express();
app.use(session({ store, secret: "only for this test", resave: false, saveUninitialized: false }));
app.post("/in/:user", (request, response, next) => {
  request.session.user = request.params.user;
  // The implicit save runs after the status is sent, too late to report a failure.
  request.session.save((error) => (error ? next(error) : response.end()));
});
app.post("/out", (request, response, next) => {
  const { user } = request.session;
  request.session.destroy((error) => (error ? next(error) : response.send(user ?? "nobody")));
});
const server = app.listen(0, "127.0.0.1");
await once(server, "listening");

/**
 * @param {string} path
 * @param {string} cookie
 */
async function post(path, cookie = "") {
  const address = `http://127.0.0.1:${server.address().port}${path}`;
  const response = await fetch(address, { method: "POST", headers: { cookie } });
  const text = await response.text();
  if (!response.ok) throw new Error(text);
  return { text, cookie: response.headers.get("set-cookie")?.split(";")[0] };
}

const cookies = new Map();
const users = await produce(async (user) => cookies.set(user, (await post(`/in/${user}`)).cookie));
assert.ok((await store.length()) >= users.length);
for (const user of users) {
  assert.equal((await post("/out", cookies.get(user))).text, String(user));
  assert.equal((await post("/out", cookies.get(user))).text, "nobody");
  record(`done ${user}`);
}
server.close();
await client.close();
