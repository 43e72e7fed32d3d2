// Requests to `neoctl web`, and how their results and errors are shown.

/** @import { Answers, Envelope } from "./types" */
import { button, empty, h, patch } from "./dom.js";

/** Longer than any action takes, such as a restart of all stores. */
const TIMEOUT_MS = 120_000;

/** A request that the server has refused or not answered. */
export class Failure extends Error {
  /** @param {{ message: string, why?: string | null, hint?: string | null }} error */
  constructor({ message, why, hint }) {
    super(why ? `${message}: ${why}` : message);
    this.hint = hint;
  }
}

/** Moves the token from the address bar, where it could be copied by mistake, into this tab. */
export function takeToken() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (token === null) return;
  sessionStorage.setItem("token", token);
  history.replaceState(null, "", "#cluster");
}

/** @param {string} path @param {object} [body] @returns {Promise<unknown>} */
export async function request(path, body) {
  const token = encodeURIComponent(sessionStorage.getItem("token") ?? "");
  const response = await fetch(`api/${path}`, {
    method: body ? "POST" : "GET",
    headers: { Authorization: `Bearer ${token}`, "Content-Type": "application/json" },
    body: body ? JSON.stringify(body) : null,
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch(() => {
    const hint = "check that it still runs; after a restart, open the new address that it prints";
    throw new Failure({ message: "neoctl does not answer", hint });
  });
  const json = await response.json().catch(() => null);
  if (response.ok && json) return json;
  throw new Failure(json?.error ?? { message: `request failed with status ${response.status}` });
}

/**
 * @template {keyof Answers} Q
 * @param {Q} name @param {object} parameters
 */
export async function query(name, parameters) {
  return /** @type {Envelope<Answers[Q]>} */ (
    await request("query", { query: name, ...parameters })
  );
}

/** @param {unknown} error */
export function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}

/** Shows an error with its hint. @param {unknown} error */
export function failure(error) {
  const hint = error instanceof Failure && error.hint && h("span", {}, `Hint: ${error.hint}`);
  return h("p", { class: "failure" }, h("strong", {}, `Error: ${messageOf(error)}`), hint);
}

/** A place for an answer. A late one does not replace a newer one. */
export class Latest {
  #asked = 0;

  /** @param {string} invitation What it shows at first. */
  constructor(invitation) {
    this.root = h("div", { class: "stack" }, empty(invitation));
  }

  /** @param {() => Promise<import("./dom.js").Child[]>} ask */
  async show(ask) {
    const mine = ++this.#asked;
    this.root.replaceChildren(empty("Waiting for the answer…"));
    const content = await ask().catch((error) => [failure(error)]);
    if (mine === this.#asked) this.root.replaceChildren(h("div", { class: "stack" }, ...content));
  }
}

/** Counts the notices, so that a late timer does not clear a newer one. */
let notices = 0;

/** @param {Node | null} content @param {boolean} stays */
function notify(content, stays) {
  const [place, mine] = [document.getElementById("notice"), ++notices];
  if (place) patch(place, content, content && button("Close", () => notify(null, true)));
  if (!stays) setTimeout(() => mine === notices && notify(null, true), 4000);
}

/**
 * Sends a change, and reports its progress.
 * @param {string} what @param {"action" | "playground"} path @param {object} body
 */
export async function act(what, path, body) {
  notify(h("p", {}, `${what}…`), true);
  try {
    await request(path, body);
    notify(h("p", {}, `${what}: ${path === "action" ? "requested" : "done"}.`), false);
  } catch (error) {
    notify(failure(error), true);
  }
}
