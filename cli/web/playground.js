// The buttons that break a playground, and mend it.

/** @import { Playground } from "./types" */
import { act } from "./api.js";
import { button, h } from "./dom.js";

/** @param {Playground} playground @param {number} store */
export function storeButtons({ stores, relayed }, store) {
  const own = stores.find((it) => it.id === store);
  if (!own) return null;
  /** @param {string} text @param {string} title @param {boolean} off */
  const make = (text, title, off = false) => {
    const [action, label] = [text.toLowerCase(), `${text} store ${store}`];
    const body = action === "heal" ? { action } : { action, store };
    return button(text, () => act(label, "playground", body), { off, title, label, changes: true });
  };
  const isStopped = own.process === "stopped";
  const cut = relayed ? "Cut it off from the other stores" : "Enable partitions first";
  return h(
    "div",
    { class: "buttons" },
    isStopped
      ? make("Start", "Start it on its old directory")
      : make("Kill", "SIGKILL: it stays down until you start it"),
    own.process === "paused"
      ? make("Resume", "SIGCONT")
      : make("Pause", "SIGSTOP: the others must wait for a timeout", isStopped),
    own.isolated ? make("Heal", "Connect it again") : make("Partition", cut, !relayed),
  );
}

/** @param {Playground} playground */
export function playgroundButtons({ relayed, load }) {
  const add = () => act("Add a store", "playground", { action: "add-store" });
  const text = load ? "Stop load" : "Add load";
  const relay = () => act("Restart the stores behind relays", "playground", { action: "relay" });
  return [
    !relayed && button("Enable partitions (restarts the stores)", relay, { changes: true }),
    button("Add a store", add, { changes: true }),
    button(text, () => act(text, "playground", { action: "load", on: !load }), {
      class: "primary",
      changes: true,
      title: "Reads and writes, with a hot spot that moves",
    }),
  ];
}
