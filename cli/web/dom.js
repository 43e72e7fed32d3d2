// Builds and updates elements. A string always becomes a text node, so data never becomes markup.

/**
 * @typedef {Node | string | number | null | undefined | false} Leaf
 * @typedef {Leaf | Leaf[] | (Leaf | Leaf[])[]} Child
 * @typedef {(event: Event) => unknown} Handler
 * @typedef {string | number | boolean | null | undefined | Handler | Record<string, string>} Value
 */

/** @type {WeakMap<EventTarget, Map<string, Handler>>} */
const handlers = new WeakMap();

/** @param {Event} event */
function dispatch(event) {
  if (event.currentTarget) handlers.get(event.currentTarget)?.get(event.type)?.(event);
}

/** @param {Element} element @param {Map<string, Handler>} wanted */
function listen(element, wanted) {
  handlers.set(element, wanted);
  for (const type of wanted.keys()) element.addEventListener(type, dispatch);
}

/** @param {Child[]} children @returns {Node[]} */
function nodes(children) {
  const shown = children.flat(2).filter((it) => it !== null && it !== undefined && it !== false);
  return shown.map((it) => (it instanceof Node ? it : document.createTextNode(String(it))));
}

/**
 * @template {HTMLElement | SVGElement} E
 * @param {E} element @param {Record<string, Value>} attributes @param {Child[]} children
 */
function build(element, attributes, children) {
  /** @type {Map<string, Handler>} */
  const wanted = new Map();
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (typeof value === "function") wanted.set(name.slice("on".length), value);
    // The content security policy forbids the attribute `style`, but not the properties.
    else if (typeof value === "object") Object.assign(element.style, value);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  if (wanted.size > 0) listen(element, wanted);
  for (const node of nodes(children)) element.append(node);
  return element;
}

/**
 * Makes an HTML element. A function is the handler of the event that its name gives.
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag @param {Record<string, Value>} attributes @param {Child[]} children
 */
export function h(tag, attributes = {}, ...children) {
  return build(document.createElement(tag), attributes, children);
}

/**
 * Makes an SVG element.
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Record<string, Value>} attributes @param {Child[]} children
 */
export function svg(tag, attributes = {}, ...children) {
  return build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * Makes `parent` show these children. It keeps the elements that are there, so that focus, scroll
 * positions and a click in progress survive each poll. `data-key` tells which belong together.
 * @param {Element} parent @param {Child[]} children
 */
export function patch(parent, ...children) {
  /** @param {Node} node @param {number} at */
  const key = (node, at) =>
    `${node.nodeName} ${(node instanceof Element && node.getAttribute("data-key")) || `#${at}`}`;
  const wanted = nodes(children);
  const keys = new Set(wanted.map(key));
  /** @type {Map<string, Node>} */
  const kept = new Map();
  [...parent.childNodes].forEach((node, at) => {
    if (keys.delete(key(node, at))) kept.set(key(node, at), node);
    else node.remove();
  });
  /** @type {Node | null} */
  let next = parent.firstChild;
  wanted.forEach((node, at) => {
    const old = kept.get(key(node, at));
    kept.delete(key(node, at));
    if (old) update(old, node);
    if (old && old === next) next = old.nextSibling;
    else parent.insertBefore(old ?? node, next);
  });
}

/** @param {Node} old @param {Node} wanted */
function update(old, wanted) {
  const isElement = old instanceof HTMLElement || old instanceof SVGElement;
  if (!isElement || !(wanted instanceof HTMLElement || wanted instanceof SVGElement)) {
    if (old.nodeValue !== wanted.nodeValue) old.nodeValue = wanted.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (old.getAttribute(name) === value) continue;
    if (name === "style") old.style.cssText = value;
    else old.setAttribute(name, value);
  }
  const listeners = handlers.get(wanted);
  if (listeners) listen(old, listeners);
  else handlers.delete(old);
  patch(old, [...wanted.childNodes]);
}

/**
 * Makes a button. One that is off keeps its focus, which `disabled` would drop. One that `changes`
 * the cluster takes a double click as one click.
 * @param {string} text @param {() => unknown} action
 * @param {{
 *   off?: boolean, changes?: boolean, title?: string, label?: string, class?: string
 * }} options
 */
export function button(text, action, options = {}) {
  const { off = false, changes = false, title, label } = options;
  const state = { "aria-disabled": off && "true", "aria-label": label, class: options.class };
  /** @param {Event} event */
  const onclick = (event) => {
    const isRepeated = changes && event instanceof MouseEvent && event.detail > 1;
    if (!off && !isRepeated) action();
  };
  return h("button", { type: "button", title, ...state, onclick }, text);
}

/**
 * Makes a titled box. `lesson` says in a sentence or two how to read it.
 * @param {string} title @param {string} lesson @param {Child[]} children
 */
export function panel(title, lesson, ...children) {
  const head = [h("h2", {}, title), lesson !== "" && h("p", { class: "lesson" }, lesson)];
  return h("section", { class: "panel", "aria-label": title }, head, ...children);
}

/** Makes a list of names and values. @param {[string, Child][]} pairs */
export function facts(pairs) {
  const items = pairs.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]);
  return h("dl", { class: "facts" }, items);
}

/** @param {string[]} titles @param {Node[]} rows @param {string} kind */
export function table(titles, rows, kind = "") {
  const head = titles.map((title) => h("th", { scope: "col" }, title));
  return h("table", { class: kind }, h("thead", {}, h("tr", {}, head)), h("tbody", {}, rows));
}

/** @param {string} text @param {string} kind `good`, `bad`, `warn` or `strong` */
export function badge(text, kind = "") {
  return h("span", { class: `badge ${kind}` }, text);
}

/** @param {string} text */
export function empty(text) {
  return h("p", { class: "empty" }, text);
}

/** @param {string[]} problems */
export function warnings(problems) {
  return problems.slice(0, 5).map((problem) => h("p", { class: "warning" }, problem));
}

const grouped = new Intl.NumberFormat("en");

/** Formats a number that may be unknown. @param {number | null} value */
export function amount(value) {
  return value === null ? "–" : grouped.format(Math.round(value));
}

/** @param {number} value @param {string} noun */
export function count(value, noun) {
  return `${amount(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** Formats a range as neoctl does, with its last slot. @param {import("./types").Slots} slots */
export function range({ start, end }) {
  return `${start}–${end - 1}`;
}

/** @param {number[]} values */
export function sum(values) {
  return values.reduce((total, value) => total + value, 0);
}

/** @param {number} microseconds */
export function duration(microseconds) {
  return `${(microseconds / 1000).toFixed(3)} ms`;
}

/** Formats a length of time in its largest unit. @param {number} ms */
export function span(ms) {
  const units = Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000 });
  const [unit, size] = units.find(([, size]) => ms >= 2 * size) ?? ["s", 1000];
  return `${amount(Math.max(0, ms) / size)} ${unit}`;
}

/** @param {() => unknown} action @param {Child[]} children */
export function form(action, ...children) {
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    action();
  };
  return h("form", { class: "toolbar", onsubmit }, ...children);
}
