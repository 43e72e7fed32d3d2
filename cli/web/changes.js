// Finds what has happened between two states: splits, merges, moves, elections and failures.

/** @import { Change, Region, State } from "./types" */
import { range } from "./dom.js";

/** How long after its end an operator still explains a change. Reports lag by a heartbeat. */
const EXPLAINS_MS = 5000;

/** @param {Region[]} regions @param {number} slot */
function owner(regions, slot) {
  return regions.find(({ slots }) => slots.start <= slot && slot < slots.end);
}

/**
 * The scheduler's reason for its latest operator on one of these Regions.
 * @param {State} state @param {number[]} ids
 */
function reason(state, ...ids) {
  const recent = state.operators.filter(
    (it) => ids.includes(it.region) && (it.ended_ms ?? Infinity) > state.at_ms - EXPLAINS_MS,
  );
  return recent.at(-1)?.reason ?? null;
}

/** @param {State} before @param {State} after @returns {Change[]} */
export function changesBetween(before, after) {
  /** @type {Omit<Change, "at_ms">[]} */
  const found = [];
  for (const store of after.stores) {
    const old = before.stores.find((it) => it.id === store.id);
    /** @param {string} text */
    const add = (text) =>
      found.push({ kind: "store", region: null, text: `Store ${store.id} ${text}`, reason: null });
    if (!old) add("joins");
    else if (old.reachable !== store.reachable) add(store.reachable ? "is back" : "is unreachable");
    else if (old.state !== store.state && store.state) add(`is marked ${store.state}`);
  }
  const known = new Set(before.operators.map((it) => `${it.region} ${it.seen_ms}`));
  for (const { region, steps, reason, seen_ms } of after.operators) {
    const text = `Operator on Region ${region}${steps.length > 0 ? ": " : ""}${steps.join(", ")}`;
    if (!known.has(`${region} ${seen_ms}`)) found.push({ kind: "schedule", region, text, reason });
  }
  const olds = new Map(before.regions.map((it) => [it.id, it]));
  for (const region of after.regions) {
    const old = olds.get(region.id);
    olds.delete(region.id);
    found.push(...(old ? moves(old, region, after) : [birth(region, before, after)]));
    found.push(...election(old, region, after));
  }
  for (const { id, slots } of olds.values()) {
    // A Region that is missing because its stores do not answer has no successor.
    const target = owner(after.regions, slots.start);
    if (!target) continue;
    const text = `Region ${id} merges into Region ${target.id}: slots ${range(target.slots)}`;
    found.push({ kind: "merge", region: target.id, text, reason: reason(after, id, target.id) });
  }
  return found.map((change) => ({ ...change, at_ms: after.at_ms }));
}

/** @param {Region} region @param {State} before @param {State} after */
function birth({ id, slots, epoch }, before, after) {
  // A split gives the upper slots away, so the parent may have shrunk already.
  const parent = owner(before.regions, slots.start) ?? owner(after.regions, slots.start - 1);
  if (!parent || epoch.version <= 1) {
    const text = `Region ${id} appears with slots ${range(slots)}`;
    return { kind: "region", region: id, text, reason: null };
  }
  const text = `Region ${parent.id} splits at slot ${slots.start}, creating Region ${id}`;
  return { kind: "split", region: id, text, reason: reason(after, parent.id) };
}

/** @param {Region} old @param {Region} region @param {State} state */
function moves(old, region, state) {
  const texts = [];
  for (const { id, store, role } of region.peers) {
    const was = old.peers.find((it) => it.id === id)?.role;
    if (!was) texts.push(`gets a ${role} on store ${store}`);
    else if (was !== role) texts.push(`makes its replica on store ${store} a ${role}`);
  }
  for (const { id, store } of old.peers) {
    if (!region.peers.some((it) => it.id === id)) texts.push(`leaves store ${store}`);
  }
  return texts.map((text) => ({
    kind: "move",
    region: region.id,
    text: `Region ${region.id} ${text}`,
    reason: reason(state, region.id),
  }));
}

/** @param {Region | undefined} old @param {Region} region @param {State} state */
function election(old, { id, leader, term, why }, state) {
  if (leader === null) {
    const text = `Region ${id} has no leader`;
    return old && old.leader !== null ? [{ kind: "election", region: id, text, reason: null }] : [];
  }
  if (old?.leader === leader && old.term === term) return [];
  const text = `Store ${leader} leads Region ${id} in term ${term}`;
  return [{ kind: "election", region: id, text, term, reason: why ?? reason(state, id) }];
}
