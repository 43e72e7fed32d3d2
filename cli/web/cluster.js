// The Cluster view: stores, Regions on the slot axis, the load, and what has happened.

/** @import { Change, Peer, Region, Source, State, Store, View } from "./types" */
import { act } from "./api.js";
import { HeatMap, RateChart } from "./charts.js";
import {
  amount,
  badge,
  button,
  count,
  empty,
  facts,
  h,
  panel,
  patch,
  range,
  table,
  warnings,
} from "./dom.js";
import { playgroundButtons, storeButtons } from "./playground.js";
import { SlotMap, marked, roleOf, selectedRegion } from "./slots.js";

/** Rows on a page of the table of Regions. */
const PAGE = 10;

/** Most events that are listed, in all and of one kind at one time. */
const [LISTED, RUN] = [60, 6];

/** @param {Region} region */
function missing(region) {
  return region.peers.filter((it) => !it.status).length;
}

/**
 * How the table can be sorted: the lowest rank first.
 * @type {Map<string, (it: Region) => number>}
 */
const ORDERS = new Map([
  ["slots", (it) => it.slots.start],
  ["load", (it) => -(it.reads ?? 0) - (it.writes ?? 0)],
  ["size", (it) => -(it.bytes ?? 0)],
  ["trouble", (it) => -((it.leader === null ? 100 : 0) + missing(it))],
]);

/** @param {number | null} bytes */
function size(bytes) {
  if (bytes === null) return "–";
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  const unit = ["B", "KiB", "MiB", "GiB", "TiB"][power];
  return `${(bytes / 1024 ** power).toFixed(power > 0 ? 1 : 0)} ${unit}`;
}

/** @param {State} state */
function summary({ kind, stores, regions, operators, playground }) {
  const leaderless = regions.filter((it) => it.leader === null).length;
  const degraded = regions.filter((it) => missing(it) > 0).length;
  const busy = operators.filter((it) => it.ended_ms === null).length;
  // A live source has its verdict above the view.
  const health = [
    leaderless > 0 && badge(`✕ ${amount(leaderless)} without a leader`, "bad"),
    degraded > 0 && badge(`! ${amount(degraded)} with an unreachable replica`, "warn"),
    leaderless + degraded === 0 && regions.length > 0 && badge("✓ all have a leader", "good"),
  ];
  return [
    h("strong", {}, `${count(stores.length, "store")}, ${count(regions.length, "Region")}`),
    h(
      "span",
      { class: "grow" },
      kind === "replay" && health,
      busy > 0 && badge(`${count(busy, "operator")} in progress`),
    ),
    playground && h("span", { class: "buttons" }, playgroundButtons(playground)),
  ];
}

/** @param {Store} store @param {State} state */
function storeCard(
  { id, reachable, state, address, labels, drain = false, faults = [] },
  { kind, regions, playground, writable },
) {
  const own = playground?.stores.find((it) => it.id === id);
  const notes = [
    ...faults,
    ...(own && own.process !== "running" ? [own.process] : []),
    ...(own?.isolated ? ["partitioned"] : []),
    ...(state && state !== "up" ? [state] : []),
  ];
  const replicas = regions.filter((it) => it.peers.some((peer) => peer.store === id)).length;
  const leaders = regions.filter((it) => it.leader === id).length;
  const place = [address, ...Object.entries(labels).map((it) => it.join("="))];
  const about = [`${count(replicas, "replica")}, ${count(leaders, "leader")}`, ...place];
  const health = reachable ? badge("✓ up", "good") : badge("✕ unreachable", "bad");
  return h(
    "section",
    { "data-key": id, class: `store${reachable ? "" : " down"}`, "aria-label": `Store ${id}` },
    h(
      "div",
      { class: "toolbar" },
      h("h2", {}, `Store ${id}`),
      kind === "directory" ? badge("files only") : health,
      notes.map((it) => badge(it, "warn")),
    ),
    h("p", { class: "muted" }, about.filter(Boolean).join(" · ")),
    playground && storeButtons(playground, id),
    writable && kind === "cluster" && drainButton(id, drain),
  );
}

/** @param {number} store @param {boolean} isDrained */
function drainButton(store, isDrained) {
  const text = isDrained ? "Serve" : "Drain";
  const label = `${text} store ${store}`;
  const title = isDrained ? "Let it hold replicas again" : "Move its replicas to the other stores";
  const change = () => act(label, "action", { action: text.toLowerCase(), store });
  return h("div", { class: "buttons" }, button(text, change, { title, label, changes: true }));
}

/** The changes that a user may ask for. @param {Region} region @param {State} state */
function regionButtons({ id, slots }, { regions }) {
  /** @param {string} text @param {string} label @param {object} body @param {string | false} why */
  const make = (text, label, body, why) => {
    const change = () => act(label, "action", { region: id, ...body });
    const options = { off: why !== false, title: why || label, changes: true };
    return [button(text, change, options), why && h("span", { class: "muted" }, why)];
  };
  const at = Math.floor((slots.start + slots.end) / 2);
  const neighbour = regions.find((it) => it.slots.start === slots.end)?.id;
  const noSplit = at === slots.start && "One slot cannot be split.";
  const noMerge = !neighbour && "No Region follows it to merge with.";
  return [
    make("Split", `Split Region ${id} at slot ${at}`, { action: "split", at }, noSplit),
    make("Merge", `Merge Region ${id} with the next`, { action: "merge", neighbour }, noMerge),
  ];
}

/** @param {Region} region @param {Peer} peer @param {boolean} mayChange */
function replicaLine(region, peer, mayChange) {
  const [role, { store }] = [roleOf(region, peer), peer];
  const label = `Make store ${store} the leader of Region ${region.id}`;
  const transfer = () => act(label, "action", { action: "transfer", region: region.id, store });
  const offer =
    mayChange &&
    role === "follower" &&
    button("make leader", transfer, { class: "link", label, changes: true });
  return h("div", {}, `store ${store}: ${marked(role)}`, offer && [" · ", offer]);
}

/**
 * Shortens the runs of like events, because one failure may cause hundreds of elections.
 * @param {Change[]} changes
 */
function abridged(changes) {
  /** @type {Change[][]} */
  const runs = [];
  for (const change of changes) {
    const last = runs.at(-1);
    if (last?.[0]?.at_ms === change.at_ms && last[0].kind === change.kind) last.push(change);
    else runs.push([change]);
  }
  return runs.flatMap((run) => {
    const text = `and ${amount(run.length - RUN)} more like these`;
    const rest = run.slice(RUN, RUN + 1).map((it) => ({ ...it, text, region: null, reason: null }));
    return [...rest, ...run.slice(0, RUN)];
  });
}

/**
 * Lists events, the newest first.
 * @param {Source} source @param {Change[]} changes @param {(id: number) => void} [select]
 */
export function eventList(source, changes, select) {
  if (changes.length === 0) return empty("Nothing has happened yet.");
  const items = abridged(changes)
    .slice(-LISTED)
    .map(({ at_ms, kind, region, text, reason }) =>
      h(
        "li",
        {},
        h(
          "span",
          { class: "when" },
          source.clock(at_ms),
          " ",
          badge(kind, kind === "fault" ? "bad" : ""),
        ),
        select && region !== null
          ? button(text, () => select(region), { class: "link" })
          : h("span", {}, text),
        reason && h("span", { class: "muted" }, reason),
      ),
    );
  return h("ol", { class: "events", tabindex: 0, "aria-label": "Newest first" }, items.reverse());
}

/** @implements {View} */
export class ClusterView {
  #summary = h("div", { class: "toolbar" });
  #problems = h("div");
  #stores = h("div", { class: "stores" });
  #detail = h("div");
  #events = h("div");
  #table = h("div", { class: "scroll" });
  #pager = h("span", { class: "buttons" });
  #page = 0;
  #search = h("input", { type: "search", size: 14, oninput: () => this.#turn(0) });
  #order = h(
    "select",
    { onchange: () => this.#turn(0) },
    [...ORDERS.keys()].map((it) => h("option", {}, it)),
  );

  /** @param {Source} source @param {() => void} openRaft */
  constructor(source, openRaft) {
    this.source = source;
    this.openRaft = openRaft;
    this.map = new SlotMap(source, this.#select);
    this.heat = new HeatMap(source);
    this.rates = new RateChart(source);
    const lesson =
      "A key hashes to one of 16,384 slots. A Region is a range of slots and a Raft group of its " +
      "own. Below the replicas is the load on the same slots, with the newest at the top.";
    const tools = h(
      "div",
      { class: "toolbar" },
      h("label", {}, "Find id or slot ", this.#search),
      h("label", { class: "grow" }, "Sort by ", this.#order),
      this.#pager,
    );
    const left = [
      panel("Slots", lesson, this.map.root, this.heat.root),
      panel("Regions", "", tools, this.#table),
    ];
    const right = [
      this.#detail,
      this.#problems,
      panel("Events", "", this.#events),
      panel("Throughput", "", this.rates.root),
    ];
    const columns = h(
      "div",
      { class: "columns" },
      h("div", { class: "stack" }, left),
      h("div", { class: "stack" }, right),
    );
    this.root = h("div", { class: "stack" }, this.#summary, this.#stores, columns);
  }

  #select = (/** @type {number} */ id) => {
    this.source.selected = id;
    this.render();
  };

  /** @param {number} page */
  #turn(page) {
    this.#page = page;
    this.#renderTable();
  }

  render() {
    const { state, changes } = this.source;
    patch(this.#summary, summary(state));
    patch(this.#problems, warnings(state.problems ?? []));
    patch(
      this.#stores,
      state.stores.map((it) => storeCard(it, state)),
    );
    patch(this.#detail, this.#describe(selectedRegion(this.source)));
    patch(this.#events, eventList(this.source, changes, this.#select));
    this.#renderTable();
    this.map.render();
    this.heat.render(this.map.view);
    this.rates.render();
  }

  /** @param {Region | undefined} region */
  #describe(region) {
    if (!region) return panel("Region", "", empty("There is no Region yet."));
    const { state } = this.source;
    const mayChange = state.writable && state.kind === "cluster";
    const { id, epoch, leader, term, why, waiting } = region;
    const operator = state.operators.find((it) => it.region === id && it.ended_ms === null);
    /** @type {[string, import("./dom.js").Child][]} */
    const pairs = [
      ["Slots", range(region.slots)],
      ["Epoch", `version ${epoch.version}, conf_ver ${epoch.conf_ver}`],
      ["Leader", leader === null ? "none" : `store ${leader}, term ${term}`],
      ["Elected", leader !== null && why],
      ["Replicas", region.peers.map((it) => replicaLine(region, it, mayChange))],
      ["Operator", operator?.reason],
      ["Waiting", waiting],
    ];
    const buttons = h(
      "div",
      { class: "buttons" },
      button("Raft log", this.openRaft),
      mayChange && regionButtons(region, state),
    );
    return panel(`Region ${id}`, "", buttons, facts(pairs.filter(([, value]) => value)));
  }

  #renderTable() {
    const [wanted, rank] = [this.#search.value.trim(), ORDERS.get(this.#order.value) ?? (() => 0)];
    const number = Number(wanted);
    const found = this.source.state.regions
      .filter(
        ({ id, slots }) =>
          !wanted || id === number || (slots.start <= number && number < slots.end),
      )
      .sort((one, other) => rank(one) - rank(other));
    const last = Math.max(0, Math.ceil(found.length / PAGE) - 1);
    const page = (this.#page = Math.min(this.#page, last));
    const selected = selectedRegion(this.source);
    const rows = found.slice(page * PAGE, (page + 1) * PAGE).map((it) => {
      const stores = it.peers.map((peer) => `${peer.store}${peer.status ? "" : "✕"}`).join(", ");
      const cells = [
        button(`Region ${it.id}`, () => this.#select(it.id), { class: "link" }),
        range(it.slots),
        it.leader === null ? "none" : `store ${it.leader}`,
        stores,
        ...[it.term, it.keys].map(amount),
        size(it.bytes),
        ...[it.reads, it.writes].map(amount),
      ];
      const marks = { "data-key": it.id, "aria-current": it === selected && "true" };
      return h(
        "tr",
        marks,
        cells.map((cell) => h("td", {}, cell)),
      );
    });
    const titles = [
      "Region",
      "Slots",
      "Leader",
      "Stores",
      "Term",
      "Keys",
      "Size",
      "Reads/s",
      "Writes/s",
    ];
    patch(
      this.#table,
      rows.length > 0 ? table(titles, rows, "regions") : empty("No Region matches."),
    );
    patch(
      this.#pager,
      last > 0 && [
        h("span", { class: "muted" }, `page ${page + 1} of ${last + 1}`),
        button("Previous", () => this.#turn(page - 1), { off: page === 0 }),
        button("Next", () => this.#turn(page + 1), { off: page === last }),
      ],
    );
  }
}
