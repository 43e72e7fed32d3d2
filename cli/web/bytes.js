// Shows bytes with the fields that `neoctl explain` finds in them. Nothing is decoded here.

/**
 * @import { Field } from "./types"
 * @typedef {{ field: Field, path: string[], whys: string[] }} Part
 */
import { failure, query } from "./api.js";
import { count, h, patch } from "./dom.js";

/** Most bytes that are drawn. */
const SHOWN = 512;

/** The longest value that is shown below its bytes. */
const BRIEF = 32;

/**
 * The innermost fields, each with the names and the reasons of the fields around it.
 * @param {Field} field @param {string[]} path @param {string[]} whys @returns {Part[]}
 */
function leaves(field, path, whys) {
  const children = field.children ?? [];
  if (children.length === 0) return [{ field, path, whys }];
  return children.flatMap((it) => leaves(it, [...path, it.field], [it.why, ...whys]));
}

/** @param {Part} part */
function describe({ field, path, whys }) {
  const [start, end] = field.range;
  return [
    h(
      "p",
      {},
      h("strong", {}, path.join(" › ") || field.field),
      " ",
      h("code", {}, field.value),
      h("span", { class: "muted" }, ` · ${count(end - start, "byte")} at offset ${start}`),
    ),
    h("p", { class: "muted" }, (whys.length > 0 ? whys : [field.why]).slice(0, 2).join(" · ")),
    field.problem && h("p", { class: "warning" }, field.problem),
  ];
}

/**
 * Draws bytes, grouped by field. The pointer or the arrow keys choose the field to describe.
 * @param {string} hex @param {Field} root
 */
export function inspector(hex, root) {
  const parts = leaves(root, [], []).filter(
    ({ field }) => field.range[0] < Math.min(SHOWN, field.range[1]),
  );
  const detail = h("div", { class: "detail", "aria-live": "polite" });
  let current = 0;
  /** @param {number} at */
  const point = (at) => {
    const part = parts[at];
    if (!part) return;
    current = at;
    groups.forEach((group, other) => group.classList.toggle("pointed", other === at));
    patch(detail, describe(part));
  };
  const groups = parts.map(({ field, path }, at) => {
    const [start, end] = field.range;
    const pairs = hex.slice(start * 2, Math.min(end, SHOWN) * 2).match(/../g) ?? [];
    // Protobuf's parts are all called tag, length and value, so their field names them.
    const name = field.field === "value" ? (path.at(-2) ?? field.field) : field.field;
    const isShort = name !== "tag" && field.value.length <= BRIEF;
    const value = isShort && h("b", {}, ` ${field.value}`);
    const marks = {
      class: `field${field.problem ? " differs" : ""}`,
      onpointerover: () => point(at),
    };
    return h("span", marks, h("code", {}, pairs.join(" ")), h("small", {}, name, value));
  });
  /** @param {Event} event */
  const onkeydown = (event) => {
    const step = event instanceof KeyboardEvent && { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step) return;
    event.preventDefault();
    point(current + step);
  };
  const length = hex.length / 2;
  const label = `${root.field}, ${count(length, "byte")}. Arrow keys select a field.`;
  const rest =
    length > SHOWN && h("span", { class: "muted" }, `and ${count(length - SHOWN, "more byte")}`);
  point(0);
  if (parts.length === 0) return h("p", { class: "muted" }, `${root.field}: no bytes`);
  const bytes = h(
    "div",
    { class: "bytes", tabindex: 0, role: "group", "aria-label": label, onkeydown },
    groups,
    rest,
  );
  return h("div", { class: "inspector" }, bytes, detail);
}

/** The last request for an explanation. They take turns, so that polls get through. */
let queue = Promise.resolve();

/**
 * Asks the server what bytes mean, and draws them once it has answered.
 * @param {string} hex
 * @param {{ family?: string, value?: boolean, key?: string, resp?: boolean }} as
 */
export function explained(hex, as) {
  const place = h("div", {}, h("p", { class: "muted" }, "Explaining…"));
  queue = queue.then(async () => {
    try {
      const [reading] = (await query("explain", { bytes: hex, ...as })).answer.readings;
      place.replaceChildren(reading ? inspector(hex, reading.fields) : "No format matches.");
    } catch (error) {
      place.replaceChildren(failure(error));
    }
  });
  return place;
}
