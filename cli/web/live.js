// The source that polls `neoctl web`.

/** @import { Change, Group, Sample, Source, State } from "./types" */
import { messageOf, query, request } from "./api.js";
import { changesBetween } from "./changes.js";

const KEPT_CHANGES = 3000;
const KEPT_SAMPLES = 130;

/** Asks for the current state. */
export async function readState() {
  return /** @type {State} */ (await request("state"));
}

/** Asks for the elections, splits and merges that the stores remember. */
export async function readEvents() {
  return (await query("events", {})).answer;
}

/** @implements {Source} */
export class Live {
  /** @type {Change[]} */ changes = [];
  /** @type {Sample[]} */ samples = [];
  /** @type {number | null} */ selected = null;

  /** @param {State} state @param {Change[]} recorded The events that the stores remember. */
  constructor(state, recorded) {
    this.state = state;
    // Later ones are found by comparing states.
    this.changes = recorded.filter((it) => it.at_ms <= state.at_ms);
  }

  /** @param {State} state */
  advance(state) {
    if (state.at_ms === this.state.at_ms) return;
    this.changes = [...this.changes, ...changesBetween(this.state, state)].slice(-KEPT_CHANGES);
    // The story of an election may be complete only a poll after its result.
    const regions = new Map(state.regions.map((it) => [it.id, it]));
    for (const change of this.changes) {
      const region = change.term && change.region !== null ? regions.get(change.region) : null;
      if (region?.why && region.term === change.term) change.reason = region.why;
    }
    if (state.load) {
      this.samples = [...this.samples, { at_ms: state.at_ms, ...state.load }].slice(-KEPT_SAMPLES);
    }
    this.state = state;
  }

  /** The time of day in UTC, as neoctl prints it. @param {number} ms */
  clock(ms) {
    return new Date(ms).toISOString().slice("2000-01-01T".length, -"Z".length);
  }

  /** @param {number} region @param {number | null} to @returns {Promise<Group>} */
  async group(region, to) {
    const [logs, sent] = await Promise.allSettled([
      query("logs", { region, to: to ?? undefined }),
      this.state.kind === "directory" ? null : query("messages", { region }),
    ]);
    const problems = [logs, sent].flatMap((it) =>
      it.status === "fulfilled" ? (it.value?.problems ?? []) : [messageOf(it.reason)],
    );
    return {
      logs: logs.status === "fulfilled" ? logs.value.answer.replicas : [],
      messages: (sent.status === "fulfilled" && sent.value?.answer.messages) || [],
      problems: [...new Set(problems)],
    };
  }
}
