// The Operations view: doctor's findings, latency, the slow log, the load, tenants and backups.

/** @import { Answers, Percentiles, Source, View } from "./types" */
/** @import { Child } from "./dom.js" */
import { failure, query } from "./api.js";
import {
  amount,
  badge,
  button,
  duration,
  empty,
  h,
  panel,
  patch,
  span,
  table,
  warnings,
} from "./dom.js";

/** @param {string[]} titles @param {Child[][]} rows @param {string} none */
function listing(titles, rows, none) {
  const lines = rows.map((cells) =>
    h(
      "tr",
      {},
      cells.map((cell) => h("td", {}, cell)),
    ),
  );
  return rows.length > 0 ? h("div", { class: "scroll" }, table(titles, lines)) : empty(none);
}

/** @param {number} ms */
function utc(ms) {
  return `${new Date(ms).toISOString().slice(0, -".000Z".length).replace("T", " ")} UTC`;
}

/** @param {Answers["doctor"]} answer */
function findings({ findings, unchecked }) {
  const rows = findings.map(({ severity, what, next }) => [
    badge(severity, { error: "bad", warning: "warn" }[severity]),
    [h("p", {}, what), h("p", { class: "muted" }, `Next: ${next}`)],
  ]);
  const notes = unchecked.map((it) => h("p", { class: "muted" }, it));
  return [listing(["Severity", "Finding"], rows, "No problems found."), ...notes];
}

/** @param {Answers["slow-log"]} answer */
function slowLog(answer) {
  const rows = answer.rows.map(({ time, microseconds, store, client, command }) => [
    h("span", { title: utc(time.ms) }, `${span(Date.now() - time.ms)} ago`),
    duration(microseconds),
    store,
    h("code", { title: `from ${client}` }, command),
  ]);
  return listing(["When", "Took", "Store", "Command"], rows, "No slow commands.");
}

/** @param {Answers["hot-keys"]} answer */
function hotKeys(answer) {
  const rows = answer.rows.map((it) => [
    h("code", {}, it.key.escaped),
    it.slot,
    amount(it.commands_per_second),
  ]);
  return listing(["Key", "Slot", "Commands/s"], rows, "No command named a key.");
}

/** @param {Answers["busy-clients"]} answer */
function busyClients(answer) {
  const rows = answer.rows.map((it) => [
    it.address,
    it.name,
    it.store,
    amount(it.commands_per_second),
  ]);
  return listing(["Client", "Name", "Store", "Commands/s"], rows, "No client sent a command.");
}

/** @param {Answers["tenants"]} answer */
function tenants({ namespaces }) {
  /** @param {number} quota */
  const limit = (quota) => (quota === 0 ? "no limit" : amount(quota));
  const rows = namespaces.map((it) => [
    it.name,
    it.id,
    limit(it.commands_per_second),
    limit(it.bytes_per_second),
  ]);
  return listing(["Name", "Namespace", "Commands/s", "Bytes/s"], rows, "There are no tenants.");
}

/** @param {Answers["last-backup"]} ms */
function lastBackup(ms) {
  if (ms !== null) return h("p", {}, h("b", {}, `${span(Date.now() - ms)} ago`), `, ${utc(ms)}`);
  return h("p", { class: "warning" }, "No backup is recorded. Take one with neoctl backup create.");
}

/**
 * Shows the answer to a query.
 * @template {keyof Answers} Q
 * @param {HTMLElement} place @param {Q} name @param {(answer: Answers[Q]) => Child} draw
 */
async function fill(place, name, draw) {
  patch(place, empty("Waiting for the answer…"));
  try {
    const { answer, problems } = await query(name, {});
    // An empty list is no all-clear if a store has not answered.
    const isEmpty = answer instanceof Object && "rows" in answer && answer.rows.length === 0;
    const isUnknown = problems.length > 0 && isEmpty;
    patch(place, warnings(problems), !isUnknown && draw(answer));
  } catch (error) {
    patch(place, failure(error));
  }
}

/** What is wrong, as one text to compare. @param {Source["state"]["health"]} health */
function problemsOf(health) {
  return JSON.stringify([health?.level, health?.findings.map((it) => it.what)]);
}

/** @implements {View} */
export class OperationsView {
  #when = h("span", { class: "grow muted" });
  #doctor = h("div", { class: "stack" });
  #latency = h("div");
  #slowLog = h("div");
  #hotKeys = h("div");
  #tenants = h("div");
  #backup = h("div");
  #busyClients = h("div");
  #sampled = h("span", { class: "muted" });
  /** What was wrong at the last refresh; null if one is due. @type {string | null} */
  #health = null;
  #isExamining = false;

  /** @param {Source} source */
  constructor(source) {
    this.source = source;
    const sample = button("Sample for a second", () => this.#sample(), {
      off: source.state.kind === "directory",
    });
    const left = [
      panel("Doctor", "", this.#doctor),
      panel("Slow log", "The latest entries of SLOWLOG on all stores.", this.#slowLog),
    ];
    const right = [
      panel("Latency", "Inside each store, since the last poll.", this.#latency),
      panel("Tenants", "Each has its own keys, and these quotas.", this.#tenants),
      panel("Last backup", "", this.#backup),
      panel(
        "Hot keys",
        "A sample runs MONITOR on every store, which slows it meanwhile.",
        h("div", {}, sample, this.#sampled),
        this.#hotKeys,
      ),
      panel("Busiest clients", "Sampled with the hot keys.", this.#busyClients),
    ];
    const columns = [left, right].map((panels) => h("div", { class: "stack" }, panels));
    this.root = h(
      "div",
      { class: "stack" },
      h(
        "div",
        { class: "toolbar" },
        this.#when,
        button("Refresh", () => {
          const wasSampled = this.#hotKeys.hasChildNodes();
          this.#refresh();
          if (wasSampled) void this.#sample();
        }),
      ),
      h("div", { class: "columns even" }, columns),
    );
  }

  /** The clients come second, so that the monitor of the keys is not among them. */
  async #sample() {
    patch(this.#sampled, ` Sampled at ${utc(Date.now())}.`);
    patch(this.#busyClients);
    await fill(this.#hotKeys, "hot-keys", hotKeys);
    await fill(this.#busyClients, "busy-clients", busyClients);
  }

  /** These queries cost more than a poll, so they are not repeated every second. */
  #refresh() {
    const { kind, health } = this.source.state;
    this.#health = problemsOf(health);
    patch(
      this.#when,
      `Latency is live. Findings, slow log, tenants and backup are from ${utc(Date.now())}.`,
    );
    this.#isExamining = true;
    void fill(this.#doctor, "doctor", findings).then(() => (this.#isExamining = false));
    void fill(this.#backup, "last-backup", lastBackup);
    if (kind === "directory") patch(this.#slowLog, empty("Only a running server has a slow log."));
    else void fill(this.#slowLog, "slow-log", slowLog);
    if (kind === "cluster") void fill(this.#tenants, "tenants", tenants);
    else patch(this.#tenants, empty("The meta servers of a cluster know its tenants."));
  }

  enter() {
    this.#health = null;
    // A sample slows the stores, so only the user starts one.
    for (const place of [this.#sampled, this.#hotKeys, this.#busyClients]) patch(place);
  }

  render() {
    const { health, stores } = this.source.state;
    // A query in progress would answer the next one too, with findings from before the change.
    if (this.#health !== problemsOf(health) && !this.#isExamining) this.#refresh();
    /** @param {Percentiles | null | undefined} it */
    const cells = (it) => (it ? [it.p50, it.p99].map((ns) => duration(ns / 1000)) : ["–", "–"]);
    const rows = stores.map((it) => [
      it.id,
      ...cells(it.timings?.latency),
      ...cells(it.timings?.fsync),
    ]);
    const titles = ["Store", "Command p50", "p99", "fsync p50", "p99"];
    patch(this.#latency, listing(titles, rows, "There are no stores."));
  }
}
