// The Raft view: the logs of one Region's replicas side by side, and their messages.

/** @import { Entry, Group, Log, Peer, Region, Source, View } from "./types" */
import { failure, query } from "./api.js";
import { inspector } from "./bytes.js";
import { eventList } from "./cluster.js";
import { badge, button, empty, h, panel, patch, range, warnings } from "./dom.js";
import { playgroundButtons, storeButtons } from "./playground.js";
import { sequence } from "./sequence.js";
import { marked, roleOf, selectedRegion } from "./slots.js";

/** Indexes on a page of the logs. */
const ROWS = 14;

const LESSONS = {
  logs:
    "Entries with the same index and term (T) are identical. The leader commits a new entry once " +
    "a quorum has it; until then, a later leader may replace it. Each replica then applies it.",
  messages:
    "Time runs down, by the sender's clock. Replies are dashed. A live replica counts " +
    "repeated messages (×) instead of keeping each, and forgets them when it stops.",
};

/**
 * A replica's positions are from the last poll, so its entries may show that it has moved on.
 * @param {Peer} peer @param {Log[]} logs @returns {Peer}
 */
function updated(peer, logs) {
  if (!peer.status) return peer;
  const status = { ...peer.status };
  for (const { index, state } of logs.find((it) => it.store === peer.store)?.entries ?? []) {
    status.last = Math.max(status.last ?? 0, index);
    if (state === "applied") status.applied = Math.max(status.applied ?? 0, index);
    if (state === "committed") status.committed = Math.max(status.committed ?? 0, index);
  }
  // The commit index is saved lazily, and what is applied is committed.
  status.committed = Math.max(status.committed ?? 0, status.applied ?? 0);
  return { ...peer, status };
}

/** @param {Region} region @param {Peer} peer */
function heading(region, peer) {
  const [role, { status }] = [roleOf(region, peer), peer];
  const kind = { leader: "strong", unreachable: "bad", deposed: "warn", candidate: "warn" }[role];
  /** @type {[string, number | null | undefined][]} */
  const numbers = [
    ["term", status?.term],
    ["last", status?.last],
    ["commit", status?.committed],
    ["applied", status?.applied],
  ];
  const cells = numbers.map(([name, value]) => h("span", {}, `${name} `, h("b", {}, value ?? "–")));
  const title = h("div", {}, `Store ${peer.store} `, badge(marked(role), kind));
  return h("th", { scope: "col" }, title, h("div", { class: "positions" }, cells));
}

/** @param {import("./types").Playground} playground */
function faultControls(playground) {
  const stores = playground.stores.map(({ id }) =>
    h("div", { class: "buttons" }, h("b", {}, `Store ${id}`), storeButtons(playground, id)),
  );
  return [stores, h("div", { class: "buttons" }, playgroundButtons(playground))];
}

/** @implements {View} */
export class RaftView {
  /** @type {HTMLSelectElement} */
  #regions = h("select", { onchange: () => this.#choose(Number(this.#regions.value)) });
  #heartbeats = h("input", { type: "checkbox", onchange: () => this.#draw() });
  #about = h("span", { class: "grow muted" });
  #faults = h("div", { class: "toolbar faults" });
  #pager = h("span", { class: "buttons" });
  #problems = h("div");
  #logs = h("div", { class: "scroll" });
  #names = h("div", { class: "lifelines" });
  #messages = h("div", { class: "messages", tabindex: 0, role: "group", "aria-label": "Diagram" });
  #events = h("div");
  #entry = h("div");
  /** What is drawn. @type {{ region: Region, group: Group } | null} */
  #shown = null;
  /** The last index to show; null follows the log. @type {number | null} */
  #to = null;
  #isLoading = false;
  #isOutdated = false;

  /** @param {Source} source */
  constructor(source) {
    this.source = source;
    const legend = h(
      "div",
      { class: "toolbar" },
      h(
        "span",
        { class: "grow" },
        ["applied", "committed", "uncommitted"].map((it) =>
          h("span", { class: "legend" }, h("i", { class: `entry ${it}` }), it),
        ),
      ),
      this.#pager,
    );
    const option = h(
      "label",
      { class: "toolbar" },
      this.#heartbeats,
      "Show heartbeats and read confirmations",
    );
    const left = [panel("Logs", LESSONS.logs, legend, this.#logs), this.#entry];
    const right = [
      this.#problems,
      panel("Messages", LESSONS.messages, option, this.#names, this.#messages),
      panel("Events", "", this.#events),
    ];
    this.root = h(
      "div",
      { class: "stack" },
      h("div", { class: "toolbar" }, h("label", {}, "Region ", this.#regions), this.#about),
      this.#faults,
      h(
        "div",
        { class: "columns even" },
        h("div", { class: "stack" }, left),
        h("div", { class: "stack" }, right),
      ),
    );
  }

  /** @param {number} id */
  #choose(id) {
    this.source.selected = id;
    this.render();
  }

  /** @param {number | null} to */
  #turn(to) {
    this.#to = to;
    this.render();
  }

  render() {
    const region = selectedRegion(this.source);
    const options = this.source.state.regions.map(({ id, slots }) =>
      h("option", { "data-key": id, value: id }, `${id}: slots ${range(slots)}`),
    );
    patch(this.#regions, options);
    const { playground } = this.source.state;
    patch(this.#faults, playground && faultControls(playground));
    if (this.#regions.value !== String(region?.id)) this.#regions.value = String(region?.id);
    void this.#load();
  }

  /** Reads the selected Region. One request is in progress at a time. */
  async #load() {
    this.#isOutdated = true;
    if (this.#isLoading) return;
    this.#isLoading = true;
    try {
      while (this.#isOutdated) {
        this.#isOutdated = false;
        const region = selectedRegion(this.source);
        if (region?.id !== this.#shown?.region.id) {
          this.#to = null;
          this.#entry.replaceChildren();
        }
        this.#shown = region
          ? { region, group: await this.source.group(region.id, this.#to) }
          : null;
        this.#draw();
      }
    } finally {
      this.#isLoading = false;
    }
  }

  #draw() {
    if (!this.#shown) {
      for (const part of [this.#about, this.#names, this.#messages, this.#events]) patch(part);
      return patch(this.#logs, empty("There is no Region yet."));
    }
    const { region, group } = this.#shown;
    const { leader, term, why } = region;
    patch(
      this.#about,
      leader === null
        ? "No leader."
        : `Store ${leader} leads in term ${term}${why ? `: ${why}` : ""}`,
    );
    patch(this.#problems, warnings(group.problems));
    this.#drawLogs(region, group);
    const changes = this.source.changes.filter(
      (it) => it.region === region.id || it.region === null,
    );
    patch(this.#events, eventList(this.source, changes));

    const messages = group.messages.filter(
      (it) => this.#heartbeats.checked || !["heartbeat", "confirm"].includes(it.kind),
    );
    const { names, arrows } = sequence(
      this.source,
      region.peers.map((it) => it.store),
      messages,
    );
    const none = "No messages. Only running leaders and candidates with other replicas send any.";
    patch(this.#names, messages.length > 0 && names);
    patch(this.#messages, messages.length > 0 ? arrows : empty(none));
  }

  /** @param {Region} region @param {Group} group */
  #drawLogs(region, { logs }) {
    const peers = region.peers
      .map((it) => updated(it, logs))
      .sort((one, other) => one.store - other.store);
    /** @param {number | null} store @param {number} index */
    const find = (store, index) =>
      logs.find((it) => it.store === store)?.entries.find((it) => it.index === index);
    // A replica that lags must not move the page, so it ends where the longest log does.
    const indexes = [...new Set(logs.flatMap((log) => log.entries.map((it) => it.index)))];
    const page = indexes.sort((one, other) => one - other).slice(-ROWS);
    const rows = page.map((index) => {
      const cells = peers.map((peer) => {
        const entry = find(peer.store, index);
        if (entry) return h("td", {}, this.#cell(region, peer, entry, find(region.leader, index)));
        return h("td", { class: "muted" }, index <= (peer.status?.purged ?? -1) && "purged");
      });
      return h("tr", { "data-key": index }, h("th", { scope: "row" }, index), cells);
    });
    const head = h(
      "tr",
      {},
      h("th", { scope: "col" }, "Index"),
      peers.map((it) => heading(region, it)),
    );
    patch(
      this.#logs,
      h("table", { class: "logs" }, h("thead", {}, head), h("tbody", {}, rows)),
      rows.length === 0 && empty("No entries here. Applied entries are purged from the log."),
    );
    const [first = 0, last = 0] = [page[0], page.at(-1)];
    const oldest = Math.min(
      ...peers.map((it) => (it.status ? (it.status.purged ?? 0) + 1 : Infinity)),
    );
    patch(
      this.#pager,
      button("Older", () => this.#turn(first - 1), { off: first <= oldest }),
      button("Newer", () => this.#turn(last + ROWS), { off: this.#to === null }),
      this.#to === null
        ? button("Hold", () => this.#turn(last), {
            off: rows.length === 0,
            title: "Stay at these indexes",
          })
        : button("Follow", () => this.#turn(null), { title: "Show the newest entries" }),
    );
  }

  /** @param {Region} region @param {Peer} peer @param {Entry} entry @param {Entry} [leaders] */
  #cell(region, { store, status }, { index, term, commands, summary }, leaders) {
    const [applied, committed] = [status?.applied ?? 0, status?.committed ?? 0];
    const state = index <= applied ? "applied" : index <= committed ? "committed" : "uncommitted";
    const differs = leaders !== undefined && leaders.term !== term;
    const text = commands > 1 ? `${summary} (+${commands - 1})` : summary;
    const title = `Entry ${index} of term ${term} on store ${store}, ${state}: ${text}`;
    const content = [
      h("b", { class: (term ?? 0) % 2 ? "odd" : "even" }, `T${term ?? "?"}`),
      h("span", {}, differs && "≠ leader's: ", text),
    ];
    const marks = { class: `entry ${state}${differs ? " differs" : ""}`, title };
    // A trace has no bytes.
    if (this.source.state.kind === "replay") return h("div", marks, content);
    const onclick = () => this.#explain(region.id, store, index);
    return h("button", { ...marks, type: "button", "aria-label": title, onclick }, content);
  }

  /** @param {number} region @param {number} store @param {number} index */
  async #explain(region, store, index) {
    const content = await query("entry", { region, store, index }).then(
      ({ answer }) => inspector(answer.bytes.hex, answer.reading.fields),
      failure,
    );
    this.#entry.replaceChildren(panel(`Entry ${index} on store ${store}`, "", content));
    this.#entry.scrollIntoView({ block: "nearest" });
  }
}
