// The map of Regions: slots from left to right, and a row for each store.

/** @import { Peer, Region, Slots, Source } from "./types" */
import { button, h, patch, range } from "./dom.js";

export const SLOTS = 16384;

/** The narrowest view, in slots. */
const NARROWEST = 64;

/** The selected Region, or the first if that one is gone. @param {Source} source */
export function selectedRegion({ state, selected }) {
  return state.regions.find((it) => it.id === selected) ?? state.regions[0];
}

/** What a replica is, in one word. @param {Region} region @param {Peer} peer */
export function roleOf(region, peer) {
  if (!peer.status) return "unreachable";
  if (peer.store === region.leader) return "leader";
  // A leader of an older term that has not heard of the new one.
  if (peer.status.role === "leader") return "deposed";
  return peer.role === "learner" ? "learner" : peer.status.role;
}

/** @type {Record<string, string | undefined>} */
const MARKS = { leader: "★", deposed: "☆", candidate: "?", unreachable: "✕" };

/** A role with its mark, so that it does not depend on colour. @param {string} role */
export function marked(role) {
  return `${MARKS[role] ?? ""} ${role}`.trim();
}

export class SlotMap {
  /** The slots in view. @type {Slots} */
  view = { start: 0, end: SLOTS };
  #tools = h("div", { class: "toolbar" });
  #rows = h("div", {
    class: "map",
    tabindex: 0,
    role: "group",
    "aria-label": "Map of Regions. Arrow keys select a Region; plus and minus zoom.",
    onkeydown: (event) => event instanceof KeyboardEvent && this.#press(event),
    onclick: ({ target }) => {
      const id = target instanceof HTMLElement && target.dataset["key"];
      if (id) this.select(Number(id));
    },
  });
  root = h("div", {}, this.#tools, this.#rows);

  /** @param {Source} source @param {(id: number) => void} select */
  constructor(source, select) {
    this.source = source;
    this.select = select;
  }

  /** @param {KeyboardEvent} event */
  #press(event) {
    const { regions } = this.source.state;
    const at = regions.findIndex((it) => it === selectedRegion(this.source));
    const steps = { ArrowLeft: -1, ArrowRight: 1, PageUp: -20, PageDown: 20 };
    const step = new Map(Object.entries({ ...steps, Home: -SLOTS, End: SLOTS })).get(event.key);
    const next = step && regions[Math.max(0, Math.min(regions.length - 1, at + step))];
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (next) this.select(next.id);
    else if (["+", "=", "-"].includes(event.key)) this.#zoom(event.key === "-" ? 4 : 1 / 4);
    else return;
    event.preventDefault();
  }

  /** @param {number} factor */
  #zoom(factor) {
    const region = selectedRegion(this.source);
    if (!region) return;
    const width = (this.view.end - this.view.start) * factor;
    this.#centre(region, Math.max(NARROWEST, Math.min(SLOTS, width)));
    this.select(region.id);
  }

  /** @param {Region} region @param {number} width */
  #centre({ slots }, width) {
    const wanted = Math.round((slots.start + slots.end - width) / 2);
    const start = Math.max(0, Math.min(SLOTS - width, wanted));
    this.view = { start, end: start + width };
  }

  /** @param {Region} region */
  #isInView({ slots }) {
    return slots.end > this.view.start && slots.start < this.view.end;
  }

  render() {
    const [{ stores, regions }, selected] = [this.source.state, selectedRegion(this.source)];
    const width = this.view.end - this.view.start;
    if (selected && !this.#isInView(selected)) this.#centre(selected, width);
    const shown = regions.filter((it) => this.#isInView(it));
    const pixels = this.#rows.lastElementChild?.lastElementChild?.clientWidth || 800;
    /** @param {Region} region @param {string} kind @param {string} title @param {string[]} texts */
    const box = (region, kind, title, texts) => {
      const start = Math.max(region.slots.start, this.view.start);
      const share = (Math.min(region.slots.end, this.view.end) - start) / width;
      const style = {
        left: `${((start - this.view.start) / width) * 100}%`,
        width: `${share * 100}%`,
      };
      const text = texts.find((it) => it.length * 7.5 + 6 < share * pixels);
      const marks = `${share * pixels < 9 ? " thin" : ""}${region === selected ? " selected" : ""}`;
      return h("div", { "data-key": region.id, class: `box ${kind}${marks}`, title, style }, text);
    };
    /** @param {string} name @param {Node[]} boxes */
    const row = (name, boxes) =>
      h("div", { class: "lane" }, h("span", {}, name), h("div", { class: "track" }, boxes));
    const heads = shown.map((it) => {
      const title = `Region ${it.id}: slots ${range(it.slots)}`;
      return box(it, "head", title, [title, `Region ${it.id}`, `${it.id}`]);
    });
    /** @param {number} store */
    const replicas = (store) =>
      shown.flatMap((region) => {
        const peer = region.peers.find((it) => it.store === store);
        if (!peer) return [];
        const role = roleOf(region, peer);
        const title = `Region ${region.id} on store ${store}: ${role}`;
        return [box(region, role, title, [marked(role), MARKS[role] ?? ""])];
      });
    const lanes = stores.map(({ id }) => row(`Store ${id}`, replicas(id)));
    patch(this.#rows, row("Region", heads), lanes);
    const legend = ["leader", "follower", "learner", "unreachable"].map((role) =>
      h("span", { class: "legend" }, h("i", { class: `box ${role}` }), role),
    );
    patch(
      this.#tools,
      h("span", { class: "grow" }, legend),
      h("span", { class: "muted" }, `slots ${range(this.view)}`),
      button("Zoom in", () => this.#zoom(1 / 4), { off: width === NARROWEST }),
      button("Zoom out", () => this.#zoom(4), { off: width === SLOTS }),
    );
  }
}
