// The Command view: follows a command from RESP to its rows.

/** @import { Changed, Envelope, Source, Traced, Transaction, View, Write } from "./types" */
import { Latest, request } from "./api.js";
import { explained } from "./bytes.js";
import {
  badge,
  button,
  count,
  duration,
  empty,
  facts,
  form,
  h,
  panel,
  table,
  warnings,
} from "./dom.js";
import { row } from "./keys.js";

/** Most rows of a write that are listed. */
const ROWS = 50;

const EXAMPLES = [
  "SET greeting hello EX 600",
  "HSET user:1 name Ada",
  "ZADD board 1.5 ada",
  "RPUSH todo milk",
  "GET greeting",
];

/**
 * A title, a lesson and the content.
 * @typedef {[string, string, ...import("./dom.js").Child[]]} Step
 */

/** @param {string} title @param {Changed} changed @returns {Step} */
function rowsStep(title, { rows, more, note }) {
  const changed = rows.slice(0, ROWS).map(({ change, family, key, value, summary }, at) => {
    const explain = value && (() => explained(value.hex, { family, value: true, key: key.hex }));
    return row([badge(change)], family, { key, summary }, explain, at === 0);
  });
  return [
    title,
    "They go to the row cache first, and to RocksDB a few seconds later.",
    warnings(note ? [note] : []),
    changed.length > 0 ? changed : empty("No row has changed."),
    (more || rows.length > ROWS) && empty("More rows have changed than are shown."),
  ];
}

/** @param {Transaction} transaction @returns {Step[]} */
function transactionSteps(transaction) {
  const entries = transaction.entries.map(({ region, index, name, what }) =>
    h(
      "tr",
      {},
      [region, index, name, what].map((it) => h("td", {}, it)),
    ),
  );
  return [
    [
      "The command runs as a transaction across Regions",
      `Its ID is ${transaction.id}. The client gets its reply after TXNCOMMIT.`,
      h("div", { class: "scroll" }, table(["Region", "Entry", "Step", "Effect"], entries)),
    ],
    rowsStep("Applying the entries changes rows", transaction),
  ];
}

/** @param {Write} write @returns {Step[]} */
function writeSteps(write) {
  const { index, entry, commands, steps } = write;
  const end = Math.max(1, ...steps.map((it) => it.microseconds));
  const times = steps.map(({ microseconds, what }) => {
    const bar = h("i", { class: "bar", style: { width: `${(microseconds / end) * 100}%` } });
    return h(
      "tr",
      {},
      [duration(microseconds), bar, what].map((it) => h("td", {}, it)),
    );
  });
  return [
    [
      `The leader appends entry ${index} to its log`,
      `The entry holds ${count(commands, "command")}, a timestamp and a random seed, so every ` +
        "replica computes the same result.",
      explained(entry.hex, { family: "raft_log", value: true }),
    ],
    [
      "Raft commits the entry",
      "The write is durable once a quorum has it on disk.",
      table(["After", "", "Step"], times, "steps"),
    ],
    rowsStep("Applying the entry changes rows", write),
  ];
}

/** @param {Traced} traced */
function story(traced) {
  const { request, is_read, key, slot, region, store, redirects, reply } = traced;
  const route = facts([
    ["Key", h("code", {}, key.escaped)],
    ["Slot", slot],
    ["Region", region === null ? "none on this store" : `${region}, on store ${store}`],
    ...redirects.map((it) => /** @type {[string, string]} */ (["Redirect", it])),
  ]);
  /** @type {Step[]} */
  const steps = [
    [
      "The client sends RESP",
      "Point at a byte to see its field.",
      explained(request.hex, { resp: true }),
    ],
    [
      "The key selects a Region",
      "The slot is the CRC16 of the key, or of its {hash tag}, modulo 16,384.",
      route,
    ],
    ...(traced.write ? writeSteps(traced.write) : []),
    ...(traced.transaction ? transactionSteps(traced.transaction) : []),
  ];
  if (reply) {
    const lesson = is_read
      ? "A read adds no entry. The leader first confirms that it still leads."
      : "";
    const text = h("pre", { class: reply.is_error ? "failure" : "" }, reply.text);
    steps.push([`The reply arrives after ${duration(reply.microseconds)}`, lesson, text]);
  }
  return [
    ...steps.map(([title, lesson, ...rest], at) => panel(`${at + 1}. ${title}`, lesson, ...rest)),
    !reply && empty("This was a dry run: nothing was sent."),
  ];
}

/** @implements {View} */
export class CommandView {
  #line = h("input", {
    class: "grow",
    "aria-label": "Command",
    required: true,
    spellcheck: "false",
    placeholder: EXAMPLES[1],
  });
  #dryRun = h("input", { type: "checkbox" });
  #result = new Latest("Trace a command to see its way through the store.");

  /** @param {Source} source */
  constructor({ state }) {
    this.#dryRun.checked = this.#dryRun.disabled = state.kind === "directory";
    const examples = EXAMPLES.map((line) =>
      button(
        line,
        () => {
          this.#line.value = line;
          this.#line.focus();
        },
        { class: "example" },
      ),
    );
    const lesson = state.writable
      ? "The command is really sent. Quote arguments as in redis-cli."
      : "This console is read-only: it sends reads, and shows the route of a write in a dry run.";
    const command = panel(
      "Follow a command",
      lesson,
      form(
        () => this.#trace(),
        this.#line,
        h("label", {}, this.#dryRun, " Dry run"),
        h("button", { class: "primary" }, "Trace"),
      ),
      h("div", { class: "buttons" }, examples),
    );
    this.root = h("div", { class: "stack" }, command, this.#result.root);
  }

  render() {}

  #trace() {
    return this.#result.show(async () => {
      const body = { action: "trace", line: this.#line.value, dry_run: this.#dryRun.checked };
      const { answer, problems } = /** @type {Envelope<Traced>} */ (await request("action", body));
      return [warnings(problems), story(answer)];
    });
  }
}
