// Drives the web console in headless Chromium, as a user would: by roles, names and keys.
//
//   node console.mjs playground ADDRESS
//   node console.mjs proxies ADDRESS         a playground of proxies, with two Regions
//   node console.mjs regions ADDRESS         a read-only console of a server with 1,000 Regions
//   node console.mjs keys ADDRESS PID        a server with odd keys, which it stops at the end
//   node console.mjs replay ADDRESS TRACE
//
// With SCREENSHOTS=DIR it also saves each view, in a wide and a narrow window.

/// <reference types="node" />
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

/** @import { Locator } from "playwright-core" */

/** How long one expectation may take on a loaded machine, and one attempt at it. */
const [DEADLINE_MS, ATTEMPT_MS] = [150_000, 30_000];

const MARKUP = "<img src=x onerror=alert(1)>";

const [scenario = "", address = "", argument = ""] = process.argv.slice(2);
const browser = await chromium.launch({
  executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
  args: ["--disable-gpu", "--disable-quic"],
  timeout: DEADLINE_MS,
});
const page = await browser.newPage({ viewport: { width: 1360, height: 900 } });
page.setDefaultTimeout(DEADLINE_MS);

/** What must never happen. @type {string[]} */
const violations = [];
page.on("pageerror", (error) => violations.push(`uncaught: ${error.stack}`));
page.on("dialog", (dialog) => {
  violations.push(`a script opened a dialog: ${dialog.message()}`);
  void dialog.dismiss();
});
page.on("console", (line) => {
  // A cluster under faults refuses requests, and the browser logs each.
  const isRefusal = line.location().url.includes("/api/");
  if (line.type() === "error" && !isRefusal) violations.push(line.text());
});
page.on("request", (request) => {
  if (new URL(request.url()).origin !== new URL(address).origin) violations.push(request.url());
});

/** @param {string | RegExp} name */
const panel = (name) => page.getByRole("region", { name, exact: true });
/** @param {string | RegExp} name */
const button = (name) => page.getByRole("button", { name, exact: true });
/** @param {string} name */
const open = (name) => page.getByRole("link", { name }).click();
const health = panel("Health");
const detail = panel(/^Region \d+$/);

/**
 * Waits until an element has some text, and returns the match.
 * @param {Locator} element @param {RegExp | string} wanted
 */
async function shows(element, wanted, limit = DEADLINE_MS) {
  const deadline = performance.now() + limit;
  for (;;) {
    const text = (await element.allInnerTexts()).join("\n");
    const found =
      typeof wanted === "string" ? text.includes(wanted) && [wanted] : wanted.exec(text);
    if (found) return found;
    assert.deepEqual(violations, []);
    assert(performance.now() < deadline, `${element} does not show ${wanted}`);
    await sleep(200);
  }
}

/**
 * Repeats an action until it has its effect, because a busy cluster may refuse it for now.
 * @param {() => Promise<unknown>} action @param {Locator} element @param {RegExp | string} wanted
 */
async function insist(action, element, wanted) {
  const deadline = performance.now() + DEADLINE_MS;
  for (;;) {
    await action();
    try {
      return await shows(element, wanted, ATTEMPT_MS / 3);
    } catch (error) {
      if (performance.now() > deadline || violations.length > 0) throw error;
    }
  }
}

/** Checks that the view fits a narrow window. @param {string} name */
async function look(name) {
  const folder = process.env["SCREENSHOTS"];
  for (const width of [400, 1360]) {
    await page.setViewportSize({ width, height: 900 });
    await page.evaluate(
      () => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))),
    );
    if (folder) await page.screenshot({ path: `${folder}/${name}-${width}.png` });
    const needed = await page.evaluate(() => document.documentElement.scrollWidth);
    assert(needed <= width, `${name} needs ${needed} of ${width} pixels`);
  }
}

/** @param {string} line */
async function trace(line) {
  await page.getByRole("textbox", { name: "Command" }).fill(line);
  await page.keyboard.press("Enter");
  await page.getByText("Waiting for the answer").waitFor({ state: "detached" });
}

async function killTheLeader() {
  await shows(health, "Healthy");
  const [, old, term] = await shows(detail, /Leader\s+store (\d), term (\d+)/);
  await button(`Kill store ${old}`).click();
  await shows(panel(`Store ${old}`), "unreachable");
  const [, leader, next] = await shows(
    detail,
    new RegExp(`Leader\\s+store ([^${old}]), term (\\d+)`),
  );
  assert(Number(next) > Number(term));
  await shows(panel("Events"), `Store ${leader} leads Region 4 in term ${next}`);
  await shows(panel("Events"), /requested votes in term \d+ →/);
  await page.getByTitle(`Region 4 on store ${old}: unreachable`).waitFor();
  await shows(health, new RegExp(`Degraded[^]*store ${old} is unreachable`));
  await button(`Start store ${old}`).click();
  await shows(panel("Events"), `Store ${old} is back`);
}

async function explainAKey() {
  await open("Command");
  const rows = panel("5. Applying the entry changes rows");
  await insist(() => trace(`SET "${MARKUP}" "<script>alert(2)</script>"`), rows, "metadata");
  await shows(panel("2. The key selects a Region"), /Slot\s+7388/);
  await shows(panel(/^3\. The leader appends entry/), "hlc");

  await look("command");
  await open("Keys");
  await insist(() => button("Search").click(), panel("Keys"), MARKUP);
  await insist(() => button(MARKUP).click(), panel("Stored key"), MARKUP);
  // The slot is 7388, and the key follows the namespace.
  const key = page.getByRole("group", { name: /^metadata key/ });
  await key.getByText("3c 69 6d 67").hover();
  await shows(panel("Rows"), `user key "${MARKUP}" · 28 bytes at offset 6`);
  await page.mouse.move(0, 0);
  await key.press("ArrowLeft");
  await key.press("ArrowLeft");
  await shows(panel("Rows"), "slot 7388 · 2 bytes at offset 0");
  assert.equal(await page.locator("main img, main script").count(), 0);

  await open("Raft");
  for (const store of [1, 2, 3]) {
    const entry = button(new RegExp(`on store ${store}, applied: SET "<img`)).first();
    await insist(
      () => entry.click(),
      panel(new RegExp(`^Entry \\d+ on store ${store}`)),
      "conf_ver",
    );
  }
  await page
    .getByRole("group", { name: "Diagram" })
    .getByText(/granted|appended/)
    .first()
    .waitFor();
  assert.equal(await page.locator("main img, main script").count(), 0);
}

async function splitUnderLoad() {
  await open("Cluster");
  const split = /Region 4 splits at slot \d+, creating Region \d+/;
  await shows(detail, "No Region follows it to merge with.");
  let splits = 0;
  page.on("request", (it) => (splits += Number(it.postData()?.includes('"split"') ?? false)));
  const doubleClick = async () => {
    splits = 0;
    await button("Split").dblclick();
  };
  await insist(doubleClick, panel("Events"), split);
  assert.equal(splits, 1);
  await shows(panel("Events"), "split from Region 4 →");
  await page.reload();
  await shows(panel("Events"), split);
  await page.getByRole("group", { name: /^Map of Regions/ }).press("End");
  await shows(detail, /Slots\s+8192–16383/);
  await button("Add load").click();
  await shows(panel("Slots"), /Hottest now: slots \d+–\d+, [\d.,]+ commands\/s/);
  await look("cluster");
  await open("Operations");
  await shows(panel("Latency"), /\d ms/);
  await insist(
    () => button("Sample for a second").click(),
    panel("Hot keys"),
    /Commands\/s\s+load:\{hot/,
  );
  await shows(panel("Busiest clients"), /Commands\/s\s+127\.0\.0\.1:\d+/);
  await shows(panel("Tenants"), /<b>shop\s+1\s+500\s+no limit/);
  await shows(panel("Last backup"), "No backup is recorded");
  await look("operations");
  await open("Cluster");
  await button("Stop load").click();
  await button("Add load").waitFor();
  await open("Operations");
  assert.doesNotMatch(await panel("Hot keys").innerText(), /load:/);
  await button("Sample for a second").click();
  await insist(() => button("Refresh").click(), panel("Hot keys"), "No command named a key.");
  await open("Raft");
}

async function findingsFollowTheFailure() {
  for (const store of [2, 3]) {
    await open("Cluster");
    await shows(health, "Healthy");
    await button(`Kill store ${store}`).click();
    await shows(health, new RegExp(`Degraded[^]*store ${store} is unreachable`));
    await open("Operations");
    await shows(panel("Doctor"), `store ${store} is unreachable`);
    assert.doesNotMatch(await panel("Doctor").innerText(), new RegExp(`drain ${5 - store}`));
    await open("Cluster");
    await button(`Start store ${store}`).click();
  }
}

async function followATransaction() {
  await open("Command");
  const steps = panel("3. The command runs as a transaction across Regions");
  await insist(() => trace("MSET a 10 b 20"), steps, /TXNBEGIN[^]*TXNCOMMIT[^]*TXNFORGET/);
  assert.equal(await steps.locator("tbody tr").count(), 5);
  await shows(panel("4. Applying the entries changes rows"), /"b" → .*"20"[^]*"a" → .*"10"/);
  await trace("BLPOP q 0");
  await shows(page.locator("main"), "Error: the command was still waiting for data");
}

async function readAndDeleteText() {
  const rows = panel("5. Applying the entry changes rows");
  await insist(() => trace("HSET t:Zoë prénom Zoë"), rows, /"t:Zoë".*"prénom".*"Zoë"/);
  const [, region] = await shows(panel("2. The key selects a Region"), /t:Zoë[^]*Region\s+(\d+),/);
  assert.doesNotMatch(await page.locator("main").innerText(), /\\xc3/);
  const fields = Array.from({ length: 65 }, (_, n) => `field${n} value${n}`);
  await insist(() => trace(`HSET wide ${fields.join(" ")}`), rows, /"field1" → .*"value1"/);
  await open("Raft");
  await page.getByRole("combobox").selectOption(region ?? "");
  await shows(page.locator("main"), '"t:Zoë" "prénom" "Zoë"');
  await open("Keys");
  await button("wide").click();
  await shows(panel("Rows"), /"field1" · "value1"[^]*"field2" · "value2"/);
  await button("t:Zoë").click();
  await shows(panel("Packed elements"), /prénom\s+Zoë/);
  await shows(panel("Stored key"), "hash, live");
  assert.doesNotMatch(await page.locator("main").innerText(), /\\xc3/);
  await open("Command");
  await insist(() => trace("DEL t:Zoë"), page.locator("main"), /\(integer\) \d/);
  await open("Keys");
  await shows(panel("Stored key"), "none, absent");
  await button("t:Zoë").waitFor({ state: "detached" });
}

async function traceUnderLoad() {
  await open("Cluster");
  await button("Add load").click();
  await open("Command");
  const rows = panel("5. Applying the entry changes rows");
  // The load soon moves on to another key. Setting the same value again would then change no row.
  let sent = 0;
  for (let traces = 0; traces < 5; traces++) {
    await insist(() => trace(`SET load:{hot0} MINE${++sent}`), rows, /\S/);
    const wanted = new RegExp(`"MINE${sent}"|changes of (\\d+ )?concurrent commands`);
    assert.match(await rows.innerText(), wanted);
  }
}

async function replaceAStore() {
  await open("Cluster");
  await button("Add a store").click();
  await shows(panel("Store 4"), "✓ up");
  await insist(() => button("Drain store 1").click(), panel("Store 1"), "Serve");
  await shows(panel("Store 1"), /0 replicas[^]*Serve/);
  await shows(panel("Store 4"), "2 replicas");
}

async function loseTheQuorum() {
  await shows(health, "Healthy");
  for (const store of [1, 2]) await button(`Kill store ${store}`).click();
  for (const view of ["Cluster", "Keys", "Command", "Replay", "Operations", "Raft"]) {
    await open(view);
    await shows(health, /Unavailable Keys in 16,384 slots cannot be read or written: 0–16383/);
    await shows(health, /Regions 4, [\d, ]+ have no quorum → start or reconnect their stores/);
    if (view === "Operations")
      await insist(() => button("Refresh").click(), panel("Doctor"), /store [12]/);
  }
  await look("raft");
  await button("Start store 1").click();
  await shows(health, /Degraded[^]*store 2 is unreachable/);
}

async function pageThroughKeys() {
  await open("Keys");
  const names = () => page.getByTitle("Show its bytes").allInnerTexts();
  /** @param {string} pattern @param {RegExp | string} wanted */
  const search = async (pattern, wanted) => {
    await page.getByLabel("Pattern").fill(pattern);
    await button("Search").click();
    await shows(panel("Keys"), wanted);
  };
  const pages = [];
  for (const number of [1, 2, 3]) {
    if (number > 1) await button("Next page").click();
    await shows(panel("Keys"), new RegExp(`page ${number}$`));
    pages.push(await names());
  }
  assert(await button("Next page").isDisabled());
  const odd = Array.from({ length: 60 }, (_, n) => [`${MARKUP}${n}`, `\\xff\\x00\\n${n}`]);
  assert.deepEqual(pages.flat().sort(), [...odd.flat(), "größe", "large", "doc", '""'].sort());
  await button("Previous page").click();
  await shows(panel("Keys"), /page 2$/);
  assert.deepEqual(await names(), pages[1]);
  await page.getByTitle("Show its bytes").first().click();
  await shows(panel("Rows"), "user key");
  await look("keys");

  await search(
    "\\xff\\x00\\n[7]",
    /Value\s+\\xff\\x00\\n7\s+string\s+25\s+5 d\s+<script>alert\(2\)<\/script>\s+Prev/,
  );
  await button("\\xff\\x00\\n7").click();
  await shows(panel("Rows"), "ff 00 0a 37");
  await search("l*", /Value\s+large\s+string\s+100,001\s+–\s+(\\x00)+…/);
  await search("d?c", /Value\s+doc\s+ReJSON-RL\s+7\s+–\s+\{"a":1\}/);
  await search("[", "No keys match.");
  await page.getByLabel("Type").selectOption("hash");
  await search("", /Value\s+größe\s+hash\s+4\s+–\s+a: 1, b: 2, c: 3, …\s+Prev/);
  await button("größe").click();
  await shows(panel("Packed elements"), /stored in the record.*64 elements or 1,024 bytes/);
  await shows(panel("Packed elements"), /Field\s+Value\s+a\s+1\s+b\s+2\s+c\s+3\s+d\s+4/);
  assert.equal(await page.locator("main img, main script").count(), 0);
}

async function stopTheServer() {
  await open("Operations");
  await shows(panel("Slow log"), `GET "${MARKUP}"`);
  await shows(panel("Last backup"), /\d+ (s|min) ago/);
  await shows(health, "Healthy");
  process.kill(Number(argument), "SIGTERM");
  await shows(health, "No server is running. You see its files");
  await shows(panel("Slow log"), "Only a running server");
  await shows(panel("Last backup"), /\d+ (s|min) ago/);
  await look("stopped");
}

async function manyRegions() {
  await shows(page.locator("main"), "1 store, 1,000 Regions");
  assert.equal(await page.getByTitle(/^Region \d+: slots/).count(), 1000);
  assert.equal(await button(/^(Split|Kill.*|Add load)$/).count(), 0);
  const map = page.getByRole("group", { name: /^Map of Regions/ });
  for (const key of ["End", "+", "+", "+"]) await map.press(key);
  await shows(detail, /Slots\s+\d+–16383/);
  await shows(panel("Slots"), "slots 16128–16383");

  // The focus stays where it is while polls redraw the table.
  await button("Next").press("Enter");
  for (let polls = 0; polls < 2; polls++) await page.waitForResponse(/api\/state/);
  await page.keyboard.press("Enter");
  await shows(panel("Regions"), "page 3 of 100");
  await page.getByLabel("Find id or slot").fill("16383");
  await shows(panel("Regions"), /Region \d+\s+\d+–16383/);

  await open("Command");
  await trace("SET a 1");
  await shows(page.locator("main"), /Error: .*read-only.*\s+Hint: .*--write/);
  await page.evaluate(() => sessionStorage.clear());
  await shows(page.getByRole("alert"), /Error: .*token/);
}

async function replay() {
  /** @type {import("../web/types").Outcome} */
  const { seed, events } = JSON.parse(readFileSync(argument, "utf8"));
  await open("Replay");
  const [file, now] = [page.getByLabel("Trace"), panel("Player").getByRole("status")];
  await shows(now, /Store \d leads Region \d+ in term/);
  await look("replay");
  await file.setInputFiles({ name: "a.json", mimeType: "", buffer: Buffer.from('{"events":[7]}') });
  await shows(page.locator("main"), "not a simulator trace: event 1 is malformed");
  const slider = page.getByLabel("Simulated time");
  const began = Number(await slider.inputValue());
  for (let presses = 0; presses < 45; presses++) await slider.press("ArrowRight");
  await shows(now, `${((began + 4500) / 1000).toFixed(3)} s`);
  await file.setInputFiles(argument);
  await shows(page.locator("main"), `Seed ${seed}`);
  await shows(now, /Store \d leads Region \d+ in term/);

  // The Raft view shows each entry as it is appended, and takes it back.
  await panel("Player").getByRole("button", { name: "Raft" }).click();
  await page.getByLabel("Step by").selectOption("step");
  let appended = null;
  for (let steps = 0; !appended; steps++) {
    assert(steps < 100, "no entry is appended");
    await button("Step").click();
    appended = /store (\d+) appends entry (\d+) of term (\d+)/.exec(await now.innerText());
  }
  const entry = page.getByTitle(
    `Entry ${appended[2]} of term ${appended[3]} on store ${appended[1]},`,
  );
  await entry.waitFor();
  await button("Back").click();
  await entry.waitFor({ state: "detached" });

  await panel("Player").getByRole("button", { name: "Cluster" }).click();
  await button("Start").click();
  await page.getByLabel("Step by").selectOption("fault");
  for (const { at_ms, message } of events.filter((it) => it.level === "fault").slice(0, 1)) {
    await button("Step").press("Enter");
    await shows(now, `${(at_ms / 1000).toFixed(3)} s ${message.split("node-")[0]}`);
  }

  // The simulator has checked that the Regions cover all slots at the end, and have leaders.
  await button("End").click();
  await shows(page.locator("main"), "all have a leader");
  const heads = await page
    .getByTitle(/^Region \d+: slots/)
    .evaluateAll((all) => all.map((it) => it.getAttribute("title")));
  let slot = 0;
  for (const title of heads) {
    const [, first, last] = /slots (\d+)–(\d+)/.exec(title ?? "") ?? [];
    assert.equal(Number(first), slot, heads.join(", "));
    slot = Number(last) + 1;
  }
  assert.equal(slot, 16384);
  const [, region] = await shows(detail, /Region (\d+)/);
  const won = events.filter(
    ({ host, fields }) =>
      host.startsWith("node-") && fields["kind"] === "LEADS" && fields["region"] === region,
  );
  await shows(detail, `, term ${Math.max(...won.map((it) => Number(it.fields["position"])))}\n`);
}

const steps = {
  playground: [killTheLeader, explainAKey, splitUnderLoad, loseTheQuorum],
  proxies: [
    followATransaction,
    readAndDeleteText,
    traceUnderLoad,
    findingsFollowTheFailure,
    replaceAStore,
  ],
  keys: [pageThroughKeys, stopTheServer],
  regions: [manyRegions],
  replay: [replay],
}[scenario];
try {
  assert(steps, `unknown scenario: ${scenario}`);
  await page.goto(address);
  await page.waitForURL(/#cluster$/);
  for (const step of steps) await step();
  assert.deepEqual(violations, []);
} catch (error) {
  console.error(`The page shows:\n${await page.locator("body").innerText()}`);
  throw error;
} finally {
  await browser.close();
}
