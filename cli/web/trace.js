// The source that shows one moment of a simulator's trace, and can move to any other.

/** @import { Change, Group, Outcome, Sample, Source, TraceEvent } from "./types" */
import { Failure } from "./api.js";
import { changesBetween } from "./changes.js";
import { Simulated, request } from "./simulated.js";
import { SLOTS } from "./slots.js";

/** The buckets of slots in a sample of the load. */
const BUCKETS = 256;

/** The longest run that is replayed. The simulator's runs take a few minutes. */
const LONGEST_MS = 3_600_000;

/** Steps that are frequent, and change no more than a log. */
const ROUTINE = ["APPENDED", "COMMITTED", "APPLIED", "PURGED", "MESSAGE"];

/** @param {Partial<TraceEvent> | null} event */
function isEvent(event) {
  const { at_ms, host, level, message, fields } = event ?? {};
  const texts = [host, level, message, ...Object.values(fields ?? { missing: null })];
  const isTime = typeof at_ms === "number" && at_ms >= 0 && at_ms <= LONGEST_MS;
  return isTime && texts.every((it) => typeof it === "string");
}

/** Reads the output of `simulate --json`. @param {string} text @returns {Outcome} */
export function parse(text) {
  /** @param {string} why */
  const refuse = (why) => {
    const hint = "write one with: target/release/simulate --seed 7 --json > trace.json";
    return new Failure({ message: "this file is not a simulator trace", why, hint });
  };
  let outcome;
  try {
    outcome = JSON.parse(text);
  } catch {
    throw refuse("it is not JSON");
  }
  /** @type {TraceEvent[]} */
  const events = outcome?.events;
  if (!Array.isArray(events)) throw refuse("it has no list of events");
  const bad = events.findIndex((it, at) => !isEvent(it) || it.at_ms < (events[at - 1]?.at_ms ?? 0));
  if (bad >= 0) throw refuse(`event ${bad + 1} is malformed or out of order`);
  if (!events.some((it) => it.level === "trace")) {
    throw refuse(
      `it has no entries or messages${outcome.violation ? ` (${outcome.violation})` : ""}`,
    );
  }
  const violation = outcome.violation ? String(outcome.violation) : null;
  return { seed: Number(outcome.seed), scenario: String(outcome.scenario), violation, events };
}

/**
 * What no state shows.
 * @param {TraceEvent} event @param {Simulated} cluster @returns {Change | null}
 */
function notable({ at_ms, host, level, message, fields }, cluster) {
  if (level === "fault" || level === "panic") {
    // The faults name hosts, and everything else names stores.
    const text = message.replace(/node-\d+/g, (name) => {
      const store = cluster.machines.get(name)?.store;
      return store ? `store ${store}` : name;
    });
    return { at_ms, kind: "fault", region: null, text, reason: null };
  }
  const [store, { position, peer }] = [cluster.machines.get(host)?.store, fields];
  const what = new Map([
    ["TRUNCATED", `removes its entries from ${position} on, which conflict with the leader's`],
    ["SNAPSHOT_INSTALLED", `installs a snapshot up to index ${position}`],
    ["FROZEN", `freezes it for a merge into Region ${peer}`],
    ["THAWED", "serves it again, because its merge was aborted"],
  ]).get(fields["kind"] ?? "");
  if (!what || !store) return null;
  const region = Number(fields["region"]);
  return {
    at_ms,
    kind: "replica",
    region,
    text: `Region ${region}: store ${store} ${what}`,
    reason: null,
  };
}

/** @implements {Source} */
export class Trace {
  #cluster = new Simulated();
  /**
   * Every change of the run, with the position after it.
   * @type {(Change & { position: number })[]}
   */
  story = [];
  /** A sample for each second of the run. @type {Sample[]} */
  #load = [];
  /** The number of events that have happened. */
  position = 0;
  state = this.#cluster.state();
  /** @type {Change[]} */ changes = [];
  /** @type {Sample[]} */ samples = [];
  /** @type {number | null} */ selected = null;

  /** Goes through the whole run once, for its story and its load. @param {Outcome} outcome */
  constructor({ events }) {
    this.events = events;
    const cluster = new Simulated();
    let before = cluster.state();
    /** @type {Change[] | null} */
    let pending = null;
    for (const [at, event] of events.entries()) {
      cluster.apply(event);
      this.#count(event, cluster);
      if (!ROUTINE.includes(event.fields["step"] ?? "")) {
        const change = notable(event, cluster);
        pending = [...(pending ?? []), ...(change ? [change] : [])];
      }
      // What happens in one tick of the clock belongs together, such as both halves of a split.
      if (!pending || events[at + 1]?.at_ms === event.at_ms) continue;
      const after = cluster.state();
      for (const change of [...pending, ...changesBetween(before, after)]) {
        this.story.push({ ...change, position: at + 1 });
      }
      [before, pending] = [after, null];
    }
  }

  /**
   * Spreads a leader's new entry over the slots of its Region.
   * @param {TraceEvent} event @param {Simulated} cluster
   */
  #count({ at_ms, host, fields }, cluster) {
    const second = Math.floor(at_ms / 1000);
    while (this.#load.length <= second) {
      const zeros = () => new Array(BUCKETS).fill(0);
      this.#load.push({ at_ms: (this.#load.length + 1) * 1000, reads: zeros(), writes: zeros() });
    }
    if (fields["entry"] !== "command") return;
    const region = Number(fields["region"]);
    const [slots, writes] = [cluster.descriptors.get(region)?.slots, this.#load[second]?.writes];
    if (!slots || cluster.machines.get(host)?.replicas.get(region)?.role !== "leader") return;
    const width = SLOTS / BUCKETS;
    writes?.forEach((value, bucket) => {
      const overlap =
        Math.min(slots.end, (bucket + 1) * width) - Math.max(slots.start, bucket * width);
      if (overlap > 0) writes[bucket] = value + overlap / (slots.end - slots.start);
    });
  }

  /** @param {number} position */
  seek(position) {
    if (position < this.position) [this.#cluster, this.position] = [new Simulated(), 0];
    for (const event of this.events.slice(this.position, position)) this.#cluster.apply(event);
    this.position = position;
    this.state = this.#cluster.state();
    this.changes = this.story.filter((it) => it.position <= position);
    this.samples = this.#load.filter((it) => it.at_ms <= this.state.at_ms);
  }

  /** The position after everything up to a time. @param {number} ms */
  positionAt(ms) {
    return this.events.findLastIndex((it) => it.at_ms <= ms) + 1;
  }

  /** Says what the latest changes were. */
  describeChanges() {
    const last = this.story.findLast((it) => it.position <= this.position);
    if (!last) return "Nothing has happened yet.";
    const changes = this.story.filter((it) => it.position === last.position);
    const texts = changes.map(({ text, reason }) => (reason ? `${text} (${reason})` : text));
    const when = last.position < this.position ? `Last, at ${this.clock(last.at_ms)}: ` : "";
    return when + texts.join(" · ");
  }

  /** Says what a replica has just done. */
  describeStep() {
    const event = this.events[this.position - 1];
    if (!event?.fields["region"]) return this.describeChanges();
    const { step, kind, region, index, term, to, outcome = "", ...rest } = event.fields;
    const store = this.#cluster.machines.get(event.host)?.store;
    const other = this.#cluster.peers.get(Number(to));
    const receiver = other ? `store ${other}` : `peer ${to}`;
    const result = outcome.replace("OUTCOME_", "").replace("_", " ").toLowerCase();
    const what = new Map([
      ["APPENDED", `appends entry ${index} of term ${term}`],
      ["COMMITTED", `commits up to index ${index}`],
      ["APPLIED", `has applied up to index ${index}`],
      ["PURGED", `purges its log up to index ${index}`],
      ["CAMPAIGNS", `requests votes in term ${rest["position"]}`],
      ["VOTES", `enters term ${rest["position"]}, in which another replica campaigns`],
      ["FOLLOWS", `follows the leader of term ${rest["position"]}`],
      ["MESSAGE", `→ ${receiver}: ${request(event.fields).what} (${result})`],
    ]).get(step ?? kind ?? "");
    const fields = Object.entries(event.fields).map((it) => it.join(": "));
    const who = store ? `store ${store}` : event.host;
    return what
      ? `Region ${region}: ${who} ${what}`
      : `${who}: ${[event.message, ...fields].join(", ")}`;
  }

  /** @param {number} ms */
  clock(ms) {
    return `${(ms / 1000).toFixed(3)} s`;
  }

  /** @param {number} region @param {number | null} to @returns {Promise<Group>} */
  async group(region, to) {
    const messages = [...(this.#cluster.messages.get(region) ?? [])];
    return { logs: this.#cluster.logs(region, to), messages, problems: this.state.problems ?? [] };
  }
}
