// The verdict of `neoctl status`, above every view.

/** @import { Finding, State } from "./types" */
import { amount, badge, count, h, range, sum } from "./dom.js";

/** Most findings and ranges of slots that are listed. */
const LISTED = 4;

/** For each level: its mark, its colour and what it means. */
const LEVELS = {
  healthy: ["✓ Healthy", "good", "Every server is ready, and every Region has its replicas."],
  degraded: ["! Degraded", "warn", "All slots are served, but something has failed."],
  unknown: ["? Unknown", "warn", "The console sees only a part of the cluster."],
  offline: ["■ Not running", "warn", ""],
  unavailable: ["✕ Unavailable", "bad", "Some commands fail."],
  unreachable: ["✕ Unreachable", "bad", "What you see is the last known state."],
};

/** @param {Finding} finding */
function line({ what, next }) {
  return h("li", {}, h("strong", {}, what), next && ` → ${next}`);
}

/** Says which slots are not served. @param {State} state */
function lostSlots({ health, regions }) {
  const ids = new Set([...(health?.without_quorum ?? []), ...(health?.without_leader ?? [])]);
  /** @type {import("./types").Slots[]} */
  const runs = [];
  for (const { slots } of regions.filter((it) => ids.has(it.id))) {
    const last = runs.at(-1);
    if (last?.end === slots.start) last.end = slots.end;
    else runs.push({ ...slots });
  }
  const total = count(sum(runs.map((it) => it.end - it.start)), "slot");
  const listed = runs.slice(0, LISTED).map(range).join(", ") + (runs.length > LISTED ? ", …" : "");
  return runs.length > 0 && `Keys in ${total} cannot be read or written: ${listed}.`;
}

/** @param {State} state */
export function verdict(state) {
  if (!state.health) return null;
  const { level, findings, notes = [] } = state.health;
  const [name = "", kind, meaning] = LEVELS[level];
  if (level === "offline") {
    const why = state.is_running ? "The server is not asked." : "No server is running.";
    const text = `${why} You see its files, which may lack the last seconds of writes.`;
    const mark = badge(state.is_running ? "■ Files only" : name, kind);
    const next = " Those are in its log; neoctl --replay shows them.";
    return h("div", { class: "verdict warn" }, mark, " ", h("strong", {}, text), next);
  }
  const more = findings.length - LISTED;
  return h(
    "div",
    { class: `verdict ${kind}` },
    h("p", {}, badge(name, kind), " ", lostSlots(state) || meaning),
    findings.length > 0 && h("ul", {}, findings.slice(0, LISTED).map(line)),
    more > 0 && h("p", { class: "muted" }, `${amount(more)} more; neoctl status lists them.`),
    notes.length > 0 && h("ul", {}, notes.slice(0, LISTED).map(line)),
  );
}
