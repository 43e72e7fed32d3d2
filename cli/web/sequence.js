// A sequence diagram of the Raft messages between the replicas of a Region.

/**
 * @import { Message, Source } from "./types"
 * @typedef {{ ms: number, from: number, to: number, term: number, text: string,
 *   kind: string }} Arrow
 */
import { amount, svg } from "./dom.js";

/** Most arrows that are drawn. */
const ARROWS = 40;

/** Measures of the drawing. */
const [WIDTH, LEFT, ROW] = [620, 140, 27];

/** The store of a peer that was removed since. No store has this id. */
const GONE = 0;

/** @type {Record<string, string | undefined>} */
const REPLIES = {
  pre_vote: "pre-vote granted",
  vote: "vote granted",
  append: "appended",
  snapshot: "installed",
  conflict: "conflict: no matching entry",
  denied: "rejected",
  higher_vote: "rejected: a newer vote exists",
  refused: "rejected: replica not ready",
};

/** The outcomes without a reply. @type {Record<string, string>} */
const LOSSES = {
  no_answer: "no reply",
  not_sent_unreachable: "not sent, unreachable",
  not_sent_wrong_clock: "not sent, wrong clock",
  not_sent_stalled_disk: "not sent, stalled disk",
  not_sent_fenced: "not sent, fenced",
};

/** A request and its reply, if one came. @param {Message} message @returns {Arrow[]} */
function arrowsOf({
  time,
  from_store: from,
  to_store,
  term,
  kind,
  outcome,
  microseconds,
  count,
  what,
}) {
  const to = to_store ?? GONE;
  const text = count > 1 ? `${what} (×${amount(count)})` : what;
  const request = { ms: time.ms, from, to, term, text, kind: "request" };
  const loss = LOSSES[outcome];
  if (loss) return [{ ...request, text: `${text}: ${loss}`, kind: "lost" }];
  const isAccepted = outcome === "accepted";
  const reply = isAccepted ? (REPLIES[kind] ?? "acknowledged") : (REPLIES[outcome] ?? outcome);
  const ms = time.ms + microseconds / 1000;
  return [
    request,
    { ms, from: to, to: from, term, text: reply, kind: isAccepted ? "reply" : "reply refusal" },
  ];
}

/** @param {Arrow} arrow @param {number} from @param {number} to @param {number} y */
function draw({ text, kind }, from, to, y) {
  const way = Math.sign(to - from);
  const end = kind === "lost" ? to - way * 22 : to - way;
  const head =
    kind === "lost"
      ? svg("path", { class: "cross", d: `M${end - 4} ${y - 4}l8 8m0 -8l-8 8` })
      : svg("path", { class: "tip", d: `M${end} ${y}l${-way * 8} -4v8z` });
  const label = { x: (from + to) / 2, y: y - 5, "text-anchor": "middle" };
  const line = svg("line", { x1: from, x2: end, y1: y, y2: y });
  return svg("g", { class: kind }, line, head, svg("text", label, text));
}

/**
 * Draws the names of the stores, and below them the newest messages, with time running down.
 * @param {Source} source @param {number[]} replicas @param {Message[]} messages
 */
export function sequence(source, replicas, messages) {
  const all = messages.slice(-ARROWS).flatMap(arrowsOf);
  const arrows = all.sort((one, other) => one.ms - other.ms).slice(-ARROWS);
  const stores = [...new Set([...replicas, ...arrows.flatMap((it) => [it.from, it.to])])];
  stores.sort((one, other) => one - other);
  /** @param {number} store */
  const x = (store) =>
    LEFT + (stores.indexOf(store) * (WIDTH - LEFT - 40)) / Math.max(1, stores.length - 1);
  const rows = [];
  let [y, term] = [0, 0];
  for (const arrow of arrows) {
    // A late reply of an older term starts no section.
    if (arrow.term > term) {
      [y, term] = [y + ROW * 0.9, arrow.term];
      rows.push(
        svg("line", { class: "divider", x1: 62, x2: WIDTH, y1: y - 4, y2: y - 4 }),
        svg("text", { class: "term", x: 0, y }, `Term ${term}`),
      );
    }
    y += ROW;
    rows.push(
      svg("text", { class: "time", x: 0, y: y + 3 }, source.clock(Math.floor(arrow.ms))),
      draw(arrow, x(arrow.from), x(arrow.to), y),
    );
  }
  const lines = stores.map((it) =>
    svg("line", { class: "life", x1: x(it), x2: x(it), y1: 0, y2: y + 12 }),
  );
  const names = stores.map((it) =>
    svg(
      "text",
      { class: "term", x: x(it), y: 15, "text-anchor": "middle" },
      it === GONE ? "removed" : `Store ${it}`,
    ),
  );
  return {
    names: svg("svg", { class: "sequence", viewBox: `0 0 ${WIDTH} 22` }, names),
    arrows: svg("svg", { class: "sequence", viewBox: `0 0 ${WIDTH} ${y + 12}` }, lines, rows),
  };
}
