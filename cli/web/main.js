// Starts the console: the token, the theme, the poll, and the view that the address names.

/** @import { View } from "./types" */
import { failure, takeToken } from "./api.js";
import { ClusterView } from "./cluster.js";
import { CommandView } from "./command.js";
import { badge, empty, patch } from "./dom.js";
import { verdict } from "./health.js";
import { KeysView } from "./keys.js";
import { Live, readEvents, readState } from "./live.js";
import { OperationsView } from "./operations.js";
import { RaftView } from "./raft.js";
import { ReplayView } from "./replay.js";

/** A poll's cost grows with the Regions, so its interval does too. */
const POLL_MS = { least: 1000, perRegion: 4, most: 10_000 };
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
  const links = [...document.querySelectorAll("nav a")];
  const name = links.some((it) => it.getAttribute("href") === location.hash)
    ? location.hash
    : "#cluster";
  for (const link of links) {
    link.ariaCurrent = link.getAttribute("href") === name ? "page" : null;
  }
  const [view, main] = [views.get(name), find("main")];
  if (!view) return main.replaceChildren(empty("Waiting for the first answer…"));
  if (view.root.parentNode !== main) {
    main.replaceChildren(view.root);
    view.enter?.();
  }
  view.render();
}

async function poll() {
  const state = await readState();
  const recorded = live ? [] : await readEvents();
  const kind = live?.state.kind;
  if (live) {
    live.advance(state);
  } else {
    live = new Live(state, recorded);
    views.set("#cluster", new ClusterView(live, () => (location.hash = "#raft")));
    views.set("#raft", new RaftView(live));
    views.set("#keys", new KeysView());
  }
  // What these views offer depends on whether a server runs.
  if (kind !== state.kind) {
    views.set("#command", new CommandView(live));
    views.set("#operations", new OperationsView(live));
  }
  patch(find("#health"), verdict(state));
  const mode = state.playground ? "playground" : state.writable ? "writable" : "read-only";
  patch(find("#source"), state.source, " ", badge(mode, state.writable ? "warn" : ""));
  if (location.hash !== "#replay") show();
}

async function keepPolling() {
  const began = performance.now();
  let interval = POLL_MS.least;
  // A hidden tab costs the cluster nothing.
  if (!document.hidden) {
    const problem = await poll().then(() => null, failure);
    patch(find("#connection"), problem);
    // An old verdict must not pass for the current one.
    if (problem) patch(find("#health"));
    document.body.classList.toggle("stale", problem !== null && location.hash !== "#replay");
    const regions = problem || !live ? 0 : live.state.regions.length;
    interval = Math.min(Math.max(interval, regions * POLL_MS.perRegion), POLL_MS.most);
  }
  setTimeout(keepPolling, Math.max(interval / 4, interval - (performance.now() - began)));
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
