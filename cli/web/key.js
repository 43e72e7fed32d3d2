// The Key view: follows a command from RESP to its rows, and shows the rows of any key.

/** @import { Bytes, Dump, Envelope, KeyList, Source, Traced, View, Write } from "./types" */
import { failure, query, request } from "./api.js";
import { explained, inspector } from "./bytes.js";
import { badge, button, count, empty, facts, h, panel, patch, table, warnings } from "./dom.js";

/** Most rows of a write that are listed. */
const ROWS = 50;

const EXAMPLES = [
  "SET greeting hello EX 600",
  "HSET user:1 name Ada",
  "ZADD board 1.5 ada",
  "RPUSH todo milk",
  "GET greeting",
];

/** @param {number} microseconds */
function duration(microseconds) {
  return `${(microseconds / 1000).toFixed(3)} ms`;
}

/**
 * A row that is explained when it is first opened.
 * @param {Node[]} marks @param {string} family @param {Bytes} key
 * @param {(() => Node) | null} value @param {boolean} open
 */
function row(marks, family, key, value, open) {
  const body = h("div");
  const ontoggle = () => {
    if (body.hasChildNodes()) return;
    const parts = [h("h3", {}, "Key"), explained(key.hex, { family })];
    body.append(...parts, ...(value ? [h("h3", {}, "Value"), value()] : []));
  };
  const summary = h("summary", {}, marks, h("strong", {}, family), h("code", {}, key.escaped));
  return h("details", { open, ontoggle }, summary, body);
}

/** @param {Write} write @returns {[string, string, ...import("./dom.js").Child[]][]} */
function writeSteps({ index, entry, commands, steps, rows, more }) {
  const end = Math.max(1, ...steps.map((it) => it.microseconds));
  const times = steps.map(({ microseconds, what }) => {
    const bar = h("i", { class: "bar", style: { width: `${(microseconds / end) * 100}%` } });
    return h(
      "tr",
      {},
      [duration(microseconds), bar, what].map((it) => h("td", {}, it)),
    );
  });
  const changed = rows.slice(0, ROWS).map(({ change, family, key, value }, at) => {
    const explain = value && (() => explained(value.hex, { family, value: true, key: key.hex }));
    return row([badge(change)], family, key, explain, at === 0);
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
    [
      "Applying the entry changes rows",
      "They go to the row cache first, and to RocksDB a few seconds later.",
      changed.length > 0 ? changed : empty("No row has changed."),
      (more || rows.length > ROWS) && empty("More rows have changed than are shown."),
    ],
  ];
}

/** @param {Traced} traced */
function story({ request, is_read, key, slot, region, store, redirects, reply, write }) {
  const route = facts([
    ["Key", h("code", {}, key.escaped)],
    ["Slot", slot],
    ["Region", region === null ? "none on this store" : `${region}, on store ${store}`],
    ...redirects.map((it) => /** @type {[string, string]} */ (["Redirect", it])),
  ]);
  /** @type {ReturnType<typeof writeSteps>} */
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
    ...(write ? writeSteps(write) : []),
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

/** @param {Dump} dump */
function stored({ key, hashed, slot, region, type, state, expire, groups }) {
  const about = facts([
    ["Key", h("code", {}, key.escaped)],
    ["Type", `${type ?? "none"}, ${state}`],
    ["Slot", [`${slot}, from `, h("code", {}, hashed.escaped)]],
    ["Region", region ?? "none on this store"],
    ["Expires", expire?.utc ?? "never"],
  ]);
  const rows = groups.flatMap(({ family, role, rows, more }, group) => [
    ...rows.map(({ key, value }, at) => {
      const marks = [badge(role, role === "live" ? "" : "warn")];
      return row(
        marks,
        family,
        key,
        () => inspector(value.hex, value.decoded),
        at === 0 && group < 2,
      );
    }),
    more && empty(`${family} has more rows; neoctl dump-key lists them all.`),
  ]);
  const lesson =
    "One row in metadata describes the key. Elements have rows of their own, which count only " +
    "while they carry its version. Point at a byte to see its field.";
  return [panel("Stored key", "", about), panel("Rows", lesson, rows)];
}

/** @implements {View} */
export class KeyView {
  #line = h("input", {
    class: "grow",
    "aria-label": "Command",
    required: true,
    spellcheck: "false",
    placeholder: EXAMPLES[1],
  });
  #dryRun = h("input", { type: "checkbox" });
  #prefix = h("input", {
    type: "search",
    class: "grow",
    "aria-label": "Key prefix",
    placeholder: "Prefix",
  });
  #keys = h("div");
  #result = h("div", { class: "stack" }, empty("Trace a command, or choose a key."));
  /** Count the requests, so that a late answer does not replace a newer one. */
  #asked = { result: 0, keys: 0 };

  /** @param {Source} source */
  constructor({ state }) {
    /** @param {() => unknown} action @param {import("./dom.js").Child[]} children */
    const form = (action, ...children) => {
      /** @param {Event} event */
      const onsubmit = (event) => {
        event.preventDefault();
        action();
      };
      return h("form", { class: "toolbar", onsubmit }, ...children);
    };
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
    const keys = panel(
      "Keys",
      "",
      form(() => this.#list(null), this.#prefix, h("button", {}, "List")),
      this.#keys,
    );
    this.root = h(
      "div",
      { class: "columns" },
      h("div", { class: "stack" }, command, this.#result),
      keys,
    );
  }

  render() {
    if (this.#asked.keys === 0) void this.#list(null);
  }

  /** @param {() => Promise<import("./dom.js").Child[]>} ask */
  async #show(ask) {
    const mine = ++this.#asked.result;
    this.#result.replaceChildren(empty("Waiting for the answer…"));
    const content = await ask().catch((error) => [failure(error)]);
    if (mine === this.#asked.result)
      this.#result.replaceChildren(h("div", { class: "stack" }, ...content));
  }

  async #trace() {
    await this.#show(async () => {
      const body = { action: "trace", line: this.#line.value, dry_run: this.#dryRun.checked };
      const { answer, problems } = /** @type {Envelope<Traced>} */ (await request("action", body));
      return [warnings(problems), story(answer)];
    });
    await this.#list(null);
  }

  /** @param {KeyList["keys"][number]} listed */
  #dump({ key, namespace }) {
    return this.#show(async () => {
      const { answer, problems } = await query("dump-key", { key: key.hex, namespace });
      return [warnings(problems), stored(answer)];
    });
  }

  /** @param {string | null} from */
  async #list(from) {
    const mine = ++this.#asked.keys;
    const wanted = { prefix: this.#prefix.value || undefined, from: from ?? undefined };
    const content = await query("keys", wanted).then(({ answer: { keys, cursor }, problems }) => {
      const rows = keys.map((it) => {
        const name = button(it.key.escaped || '""', () => this.#dump(it), { class: "link" });
        const notes = [
          it.namespace !== 0 && badge(`namespace ${it.namespace}`),
          it.state !== "live" && badge(it.state, "warn"),
        ];
        return h("tr", {}, h("td", {}, name, notes), h("td", {}, it.type), h("td", {}, it.slot));
      });
      return [
        h(
          "div",
          { class: "keys" },
          rows.length > 0 ? table(["Key", "Type", "Slot"], rows) : empty("No keys."),
        ),
        h(
          "div",
          { class: "buttons" },
          button("First page", () => this.#list(null), { off: from === null }),
          button("Next page", () => this.#list(cursor), { off: cursor === null }),
        ),
        ...warnings(problems),
      ];
    }, failure);
    if (mine === this.#asked.keys) patch(this.#keys, content);
  }
}
