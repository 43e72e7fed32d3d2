// node-redis's JSON interface, in RESP2 and RESP3. Arguments: a URL, and `standalone` or `cluster`.

import { deepEqual } from "node:assert/strict";
import { createClient, createCluster } from "redis";

const [url, mode] = process.argv.slice(2);
for (const RESP of [2, 3]) {
  const client =
    mode === "cluster" ? createCluster({ rootNodes: [{ url }], RESP }) : createClient({ url, RESP });
  await client.connect();
  const { json } = client;
  const user = { name: "Zoë", visits: 1, tags: ["a"], admin: false };
  deepEqual(await json.set("{n}1", "$", user), "OK");
  deepEqual(await json.get("{n}1"), user);
  deepEqual(await json.numIncrBy("{n}1", "$.*", 0.5), [null, 1.5, null, null]);
  deepEqual(await json.type("{n}1", { path: "$.tags" }), ["array"]);
  deepEqual(await json.type("{n}none"), null);
  deepEqual(await json.arrAppend("{n}1", "$.tags", { b: 1 }), [2]);
  deepEqual(await json.arrPop("{n}1", { path: "$.tags" }), [{ b: 1 }]);
  deepEqual(await json.strAppend("{n}1", "!", { path: "$.name" }), [5]);
  deepEqual(await json.toggle("{n}1", "$.admin"), [1]);
  deepEqual(await json.merge("{n}1", "$", { tags: null }), "OK");
  deepEqual(await json.objKeys("{n}1"), ["name", "visits", "admin"]);
  deepEqual(await json.mSet([{ key: "{n}2", path: "$", value: user }]), "OK");
  deepEqual(await json.mGet(["{n}1", "{n}2"], "$.admin"), [[true], [false]]);
  const transaction = client.multi().json.numMultBy("{n}1", "$.visits", 2).json.del("{n}1");
  deepEqual(await transaction.exec(), [[3], 1]);
  await client.close();
}
console.log("ok");
