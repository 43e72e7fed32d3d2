// Starts the console: the token, the theme, the poll, and the view that the address names.

/** @import { View } from "./types" */
import { failure, takeToken } from "./api.js";
import { ClusterView } from "./cluster.js";
import { badge, empty, patch } from "./dom.js";
import { KeyView } from "./key.js";
import { Live, readState } from "./live.js";
import { RaftView } from "./raft.js";
import { ReplayView } from "./replay.js";

const POLL_MS = 1000;
const THEMES = ["auto", "light", "dark"];

/** A replay needs no server, so it is there from the start. @type {Map<string, View>} */
const views = new Map([["#replay", new ReplayView()]]);
/** @type {Live | null} */
let live = null;

/** @param {string} selector */
function find(selector) {
  return /** @type {HTMLElement} */ (document.querySelector(selector));
}

function show() {
  const name = ["#raft", "#key", "#replay"].includes(location.hash) ? location.hash : "#cluster";
  for (const link of document.querySelectorAll("nav a")) {
    link.ariaCurrent = link.getAttribute("href") === name ? "page" : null;
  }
  const [view, main] = [views.get(name), find("main")];
  if (!view) return main.replaceChildren(empty("Waiting for the first answer…"));
  if (view.root.parentNode !== main) main.replaceChildren(view.root);
  view.render();
}

async function poll() {
  const state = await readState();
  if (live) {
    // What the Key view offers depends on whether a server runs.
    const hasChanged = live.state.kind !== state.kind;
    live.advance(state);
    if (hasChanged) views.set("#key", new KeyView(live));
  } else {
    live = new Live(state);
    views.set("#cluster", new ClusterView(live, () => (location.hash = "#raft")));
    views.set("#raft", new RaftView(live));
    views.set("#key", new KeyView(live));
  }
  const mode = state.playground ? "playground" : state.writable ? "writable" : "read-only";
  patch(find("#source"), state.source, " ", badge(mode, state.writable ? "warn" : ""));
  if (location.hash !== "#replay") show();
}

async function keepPolling() {
  const began = performance.now();
  // A hidden tab costs the cluster nothing.
  if (!document.hidden) {
    const problem = await poll().then(() => null, failure);
    patch(find("#connection"), problem);
    document.body.classList.toggle("stale", problem !== null && location.hash !== "#replay");
  }
  setTimeout(keepPolling, Math.max(POLL_MS / 4, POLL_MS - (performance.now() - began)));
}

/** @param {string} theme */
function setTheme(theme) {
  document.documentElement.dataset["theme"] = theme;
  localStorage.setItem("theme", theme);
  find("#theme").textContent = `Theme: ${theme}`;
  find("#theme").onclick = () =>
    setTheme(THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length] ?? "auto");
  show();
}

takeToken();
setTheme(localStorage.getItem("theme") ?? "auto");
addEventListener("hashchange", () => {
  takeToken();
  show();
});
addEventListener("resize", show);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", show);
void keepPolling();
