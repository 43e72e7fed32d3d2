// The Keys view: finds keys by pattern and type, and shows the rows of one.

/** @import { Bytes, Dump, Key, Packed, View } from "./types" */
import { Latest, failure, query } from "./api.js";
import { explained, inspector } from "./bytes.js";
import {
  amount,
  badge,
  button,
  empty,
  facts,
  form,
  h,
  panel,
  patch,
  span,
  table,
  warnings,
} from "./dom.js";
import { SLOTS } from "./slots.js";

/** Keys on a page. */
const PAGE = 50;

/** A stored namespace has the database in its top byte. */
const DATABASE = 2 ** 24;

/**
 * A row that is explained when it is first opened.
 * @param {Node[]} marks @param {string} family @param {{ key: Bytes, summary: string }} stored
 * @param {(() => Node) | null} value @param {boolean} open
 */
export function row(marks, family, { key, summary }, value, open) {
  const body = h("div");
  const ontoggle = () => {
    if (body.hasChildNodes()) return;
    const parts = [h("h3", {}, "Key"), explained(key.hex, { family })];
    body.append(...parts, ...(value ? [h("h3", {}, "Value"), value()] : []));
  };
  const line = h("summary", {}, marks, h("strong", {}, family), h("code", {}, summary));
  return h("details", { open, ontoggle }, line, body);
}

/** @param {string | null} type @param {Packed} packed */
function packedElements(type, { bytes, default_max_elements, default_max_bytes, elements }) {
  const titles = new Map([
    ["hash", ["Field", "Value"]],
    ["list", ["Index", "Element"]],
    ["zset", ["Member", "Score"]],
  ]).get(type ?? "") ?? ["Member"];
  const rows = elements.map(({ subkey, value, score }, index) => {
    const cells = [type === "list" ? String(index) : subkey.escaped, score ?? value.escaped];
    const shown = cells.slice(0, titles.length).map((it) => h("td", {}, h("code", {}, it)));
    return h("tr", {}, shown);
  });
  const lesson =
    `The elements are stored in the record, where they take ${amount(bytes)} bytes. By default ` +
    `they move to subkey rows beyond ${default_max_elements} elements or ` +
    `${amount(default_max_bytes)} bytes (--packed-bytes).`;
  return panel("Packed elements", lesson, h("div", { class: "keys" }, table(titles, rows)));
}

/** @param {Dump} dump */
function stored({ key, hashed, slot, region, type, state, expire, groups, packed }) {
  const about = facts([
    ["Key", h("code", {}, key.escaped)],
    ["Type", `${type ?? "none"}, ${state}`],
    ["Slot", [`${slot}, from `, h("code", {}, hashed.escaped)]],
    ["Region", region ?? "none on this store"],
    ["Expires", expire?.utc ?? "never"],
  ]);
  const storedGroups = groups.filter((it) => !it.packed);
  const rows = storedGroups.flatMap(({ family, role, rows, more }, group) => [
    ...rows.map(({ key, value, summary }, at) => {
      const marks = [badge(role, role === "live" ? "" : "warn")];
      return row(
        marks,
        family,
        { key, summary },
        () => inspector(value.hex, value.decoded),
        at === 0 && group < 2,
      );
    }),
    more && empty(`${family} has more rows; neoctl dump-key lists them all.`),
  ]);
  const lesson =
    "One row in metadata describes the key. Elements that are not packed into it have rows of " +
    "their own, which count only while they carry its version. Point at a byte to see its field.";
  const elements = packed ? [packedElements(type, packed)] : [];
  return [panel("Stored key", "", about), ...elements, panel("Rows", lesson, rows)];
}

/**
 * The bytes of a pattern, in hexadecimal. The escapes with which names are shown stand for bytes.
 * @param {string} text
 */
function patternBytes(text) {
  const parts = text.split(/(\\x[0-9a-fA-F]{2}|\\.)/).map((part) => {
    // The backslash stays, so that the byte is no wildcard.
    if (/^\\x..$/.test(part)) return `5c${part.slice(2)}`;
    const plain =
      new Map([
        ["\\n", "\n"],
        ["\\r", "\r"],
        ["\\t", "\t"],
      ]).get(part) ?? part;
    return Array.from(new TextEncoder().encode(plain), (it) => it.toString(16).padStart(2, "0"));
  });
  return parts.flat().join("");
}

/** @param {Key} key @param {() => unknown} open */
function line({ hex, name, namespace, type, state, size, unit, ttl_ms, value }, open) {
  const notes = [
    namespace % DATABASE !== 0 && badge(`namespace ${namespace % DATABASE}`),
    namespace >= DATABASE && badge(`stored db ${Math.floor(namespace / DATABASE)}`),
    state !== "live" && badge(state, "warn"),
  ];
  return h(
    "tr",
    { "data-key": `${namespace} ${hex}` },
    h("td", {}, button(name || '""', open, { class: "link", title: "Show its bytes" }), notes),
    h("td", {}, type),
    h("td", { title: unit }, amount(size)),
    h("td", {}, ttl_ms === null ? "–" : span(ttl_ms)),
    h("td", {}, h("code", {}, value)),
  );
}

/** @implements {View} */
export class KeysView {
  #pattern = h("input", {
    type: "search",
    class: "grow",
    "aria-label": "Pattern",
    placeholder: "user:*",
    spellcheck: "false",
  });
  /** @type {HTMLSelectElement} */
  #type = h("select", { "aria-label": "Type", onchange: () => this.#search() });
  #page = h("div");
  #stored = new Latest("Choose a key to see its rows and their bytes.");
  /** What the pages are of, whatever has been typed since. */
  #filter = {};
  /** Counts the searches, so that an earlier one stops. */
  #asked = 0;
  /** The cursors that lead to the page that is shown. @type {string[]} */
  #starts = [];
  /** The key whose rows are shown. @type {Key | null} */
  #opened = null;

  root = h(
    "div",
    { class: "columns even" },
    panel(
      "Keys",
      "Patterns are those of KEYS, and \\xff is one byte. Keys come in the order of their slots.",
      form(
        () => this.#search(),
        this.#pattern,
        this.#type,
        h("button", { class: "primary" }, "Search"),
      ),
      this.#page,
    ),
    this.#stored.root,
  );

  enter() {
    void this.#list(this.#starts);
    if (this.#opened) void this.#open(this.#opened);
  }

  render() {}

  #search() {
    const pattern = patternBytes(this.#pattern.value);
    this.#filter = { pattern: pattern || undefined, type: this.#type.value || undefined };
    void this.#list([]);
  }

  /** @param {Key} key */
  async #open(key) {
    this.#opened = key;
    const { hex, namespace } = key;
    await this.#stored.show(async () => {
      const { answer, problems } = await query("dump-key", { key: hex, namespace });
      return [warnings(problems), stored(answer)];
    });
    // In a narrow window it is below the list.
    this.#stored.root.querySelector("section")?.scrollIntoView({ block: "nearest" });
  }

  /** Fills a page. @param {string[]} starts The cursors of all pages from the second to it. */
  async #list(starts) {
    const mine = ++this.#asked;
    this.#starts = starts;
    /** @type {{ keys: Key[], problems: string[], cursor: string | null }} */
    const page = { keys: [], problems: [], cursor: starts.at(-1) ?? null };
    try {
      // A search for rare keys takes several requests. It pauses when the view is left.
      for (let goesOn = true; goesOn;) {
        const wanted = { ...this.#filter, from: page.cursor, limit: PAGE - page.keys.length };
        const { answer, problems } = await query("keys", wanted);
        if (mine !== this.#asked) return;
        page.keys.push(...answer.keys);
        page.problems.push(...problems);
        page.cursor = answer.cursor;
        goesOn = page.cursor !== null && page.keys.length < PAGE && this.root.isConnected;
        const types = answer.types.map((it) => h("option", {}, it));
        patch(this.#type, h("option", { value: "" }, "any type"), types);
        this.#draw(starts, page, goesOn ? Math.floor((answer.slot / SLOTS) * 100) : null);
      }
    } catch (error) {
      if (mine === this.#asked) patch(this.#page, failure(error));
    }
  }

  /**
   * @param {string[]} starts
   * @param {{ keys: Key[], problems: string[], cursor: string | null }} page
   * @param {number | null} searched The percentage of all slots, while the search goes on.
   */
  #draw(starts, { keys, problems, cursor }, searched) {
    const rows = keys.map((key) => line(key, () => this.#open(key)));
    const none = empty(cursor === null ? "No keys match." : "No keys match so far.");
    const titles = ["Key", "Type", "Size", "TTL", "Value"];
    patch(
      this.#page,
      h(
        "div",
        { class: "keys", "data-key": `page ${this.#asked}` },
        rows.length > 0 ? table(titles, rows) : none,
      ),
      h(
        "div",
        { class: "buttons" },
        button("Previous page", () => this.#list(starts.slice(0, -1)), {
          off: starts.length === 0,
        }),
        button("Next page", () => cursor && this.#list([...starts, cursor]), { off: !cursor }),
        `page ${starts.length + 1}`,
        searched !== null && `, searching: ${searched}%`,
      ),
      warnings([...new Set(problems)]),
    );
  }
}
