// The load: a heat map over slots and time, and a line chart of its totals.

/** @import { Sample, Slots, Source } from "./types" */
import { amount, h, patch, range, sum } from "./dom.js";
import { SLOTS } from "./slots.js";
import uPlot from "./vendor/uPlot.esm.js";

/** The history that both charts show. */
const SECONDS = 60;

/** The width of the stores' names in the map above the heat map, so that the slots line up. */
const GUTTER = 72;

/** A canvas cannot use the style sheet, so this reads one of its colours. @param {string} name */
function colour(name) {
  const probe = h("i", { hidden: true, style: { color: `var(--${name})` } });
  document.body.append(probe);
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}

/** @param {uPlot.Axis} own @returns {uPlot.Axis} */
function axis(own) {
  const line = { stroke: () => colour("line"), width: 1 };
  const font = "11px system-ui, sans-serif";
  return { font, stroke: () => colour("muted"), grid: line, ticks: { ...line, size: 4 }, ...own };
}

/** @param {uPlot} _ @param {number[]} seconds */
function ago(_, seconds) {
  return seconds.map((it) => (it === 0 ? "now" : `−${-it} s`));
}

/** The samples in view, each with its time in seconds from now. @param {Source} source */
function recent({ samples, state }) {
  const timed = samples.map((it) => ({ ...it, at: (it.at_ms - state.at_ms) / 1000 }));
  return timed.filter((it) => it.at >= -SECONDS);
}

/** @param {Sample} sample */
function totals({ reads, writes }) {
  return reads.map((it, bucket) => it + (writes[bucket] ?? 0));
}

/** @param {Source} source */
function unit({ state }) {
  return state.kind === "replay" ? "entries/s" : "commands/s";
}

/** @param {uPlot} plot @param {HTMLElement} parent */
function fit(plot, { clientWidth: width }) {
  if (width > 0 && width !== plot.width) plot.setSize({ width, height: plot.height });
}

export class HeatMap {
  #canvas = h("div", { class: "chart", role: "img", "aria-label": "Heat map of the load" });
  #caption = h("p", { class: "caption" });
  root = h("div", {}, this.#canvas, this.#caption);
  /** @type {{ at: number, values: number[] }[]} */
  #rows = [];
  #peak = 0;
  /** @type {Slots} */
  #view = { start: 0, end: SLOTS };

  /** @param {Source} source */
  constructor(source) {
    this.source = source;
    const steps = [8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096, 8192];
    /** @type {uPlot.Options} */
    const options = {
      width: 600,
      height: 170,
      padding: [14, 0, 0, 0],
      legend: { show: false },
      cursor: { drag: { x: false, y: false }, points: { show: false } },
      scales: {
        x: { time: false, range: () => [this.#view.start, this.#view.end] },
        y: { range: () => [-SECONDS, 0] },
      },
      axes: [
        axis({
          size: 24,
          space: 70,
          incrs: steps,
          // The last label would be cut off.
          values: (_, slots) => slots.map((it) => (it < this.#view.end - 4 ? it : "")),
        }),
        axis({ size: GUTTER, incrs: [15, 30], values: ago }),
      ],
      series: [{}, { paths: () => null, points: { show: false } }],
      hooks: { draw: [(plot) => this.#draw(plot)], setCursor: [(plot) => this.#describe(plot)] },
    };
    this.plot = new uPlot(options, [[], []], this.#canvas);
  }

  /** @param {uPlot} plot */
  #draw(plot) {
    const { ctx, bbox } = plot;
    ctx.save();
    ctx.beginPath();
    ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
    ctx.clip();
    ctx.fillStyle = colour("heat");
    /** @param {number} value @param {string} scale */
    const pixel = (value, scale) => Math.round(plot.valToPos(value, scale, true));
    this.#rows.forEach(({ at, values }, row) => {
      const [top, bottom] = [pixel(at, "y"), pixel(this.#rows[row - 1]?.at ?? at - 1, "y")];
      const width = SLOTS / values.length;
      values.forEach((value, bucket) => {
        if (value <= 0) return;
        const [left, right] = [pixel(bucket * width, "x"), pixel((bucket + 1) * width, "x")];
        // The root keeps light load visible beside a hot spot.
        ctx.globalAlpha = Math.sqrt(value / this.#peak);
        ctx.fillRect(left, top, right - left, bottom - top);
      });
    });
    ctx.restore();
  }

  /**
   * Says in words what the pointer is on, or else where the load is highest.
   * @param {uPlot} plot
   */
  #describe(plot) {
    const { left = -1, top = -1 } = plot.cursor;
    const isPointed = left >= 0;
    const at = isPointed ? plot.posToVal(top, "y") : 0;
    const { values = [] } = this.#rows.find((it) => it.at >= at) ?? this.#rows.at(-1) ?? {};
    const width = SLOTS / values.length;
    const bucket = isPointed
      ? Math.min(values.length - 1, Math.floor(plot.posToVal(left, "x") / width))
      : values.indexOf(Math.max(...values));
    const value = values[bucket] ?? 0;
    const slots = range({ start: bucket * width, end: (bucket + 1) * width });
    /** @param {number} rate */
    const rate = (rate) => `${rate < 10 ? rate.toFixed(1) : amount(rate)} ${unit(this.source)}`;
    const when = isPointed ? `${Math.round(-at)} s ago` : "Hottest now";
    const isKnown = values.length > 0 && (isPointed || value > 0);
    const found = isKnown ? `${when}: slots ${slots}, ${rate(value)}` : "No load";
    const isSpread = this.source.state.kind === "replay" && !isPointed;
    const text = isSpread ? "Each Region's entries are spread evenly over its slots" : found;
    patch(
      this.#caption,
      h("span", { class: "grow" }, text),
      this.#peak > 0 && ["0", h("i", { class: "ramp" }), rate(this.#peak)],
    );
  }

  /** @param {Slots} view */
  render(view) {
    this.#view = view;
    this.#rows = recent(this.source).map((it) => ({ at: it.at, values: totals(it) }));
    this.#peak = Math.max(0, ...this.#rows.map((it) => Math.max(...it.values)));
    fit(this.plot, this.#canvas);
    this.plot.setData([
      [view.start, view.end],
      [-SECONDS, 0],
    ]);
    this.#describe(this.plot);
  }
}

export class RateChart {
  #canvas = h("div", { class: "chart", role: "img", "aria-label": "Reads and writes over time" });
  #caption = h("p", { class: "caption" });
  root = h("div", {}, this.#canvas, this.#caption);

  /** @param {Source} source */
  constructor(source) {
    this.source = source;
    const points = { show: false };
    /** @type {uPlot.Options} */
    const options = {
      width: 300,
      height: 120,
      padding: [8, 16, 0, 0],
      legend: { show: false },
      cursor: { show: false },
      scales: {
        x: { time: false, range: () => [-SECONDS, 0] },
        y: { range: (_, __, most) => [0, Math.max(10, most * 1.1)] },
      },
      axes: [axis({ size: 24, incrs: [15, 30], values: ago }), axis({ size: 52, space: 24 })],
      series: [
        {},
        { points, width: 2, stroke: () => colour("accent") },
        { points, width: 2, stroke: () => colour("muted"), dash: [4, 3] },
      ],
    };
    this.plot = new uPlot(options, [[], [], []], this.#canvas);
  }

  render() {
    const samples = recent(this.source);
    const writes = samples.map((it) => sum(it.writes));
    const isReplay = this.source.state.kind === "replay";
    const reads = samples.map((it) => (isReplay ? null : sum(it.reads)));
    fit(this.plot, this.#canvas);
    this.plot.setData([samples.map((it) => it.at), writes, reads]);
    /** @param {string} kind @param {string} name @param {(number | null)[]} values */
    const legend = (kind, name, values) =>
      h(
        "span",
        { class: "legend" },
        h("i", { class: kind }),
        `${amount(values.at(-1) ?? 0)} ${name}`,
      );
    patch(
      this.#caption,
      legend("solid", isReplay ? "entries/s" : "writes/s", writes),
      !isReplay && legend("dashed", "reads/s", reads),
    );
  }
}
