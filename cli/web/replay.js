// The Replay view: steps through a simulator's trace in the Cluster and Raft views.

/** @import { Outcome, View } from "./types" */
import { Failure, failure } from "./api.js";
import { ClusterView } from "./cluster.js";
import { badge, button, h, patch } from "./dom.js";
import { RaftView } from "./raft.js";
import { selectedRegion } from "./slots.js";
import { Trace, parse } from "./trace.js";

/** The largest file that is read. */
const LARGEST_MIB = 256;

/** The real time between two frames while a trace plays, and the simulated time. */
const [FRAME_MS, FRAME_STEP_MS] = [100, 200];

/** The controls of one trace, and its two views. */
class Player {
  #buttons = h("span", { class: "buttons" });
  #tabs = h("span", { class: "buttons" });
  #now = h("p", { class: "now", role: "status" });
  #stage = h("div");
  #unit = h(
    "select",
    { onchange: () => this.render() },
    h("option", { value: "event" }, "event"),
    h("option", { value: "fault" }, "fault"),
    h("option", { value: "step" }, "message or entry of the Region"),
  );
  /** @type {HTMLInputElement} */
  #slider = h("input", {
    type: "range",
    "aria-label": "Simulated time",
    oninput: () => {
      const ms = Number(this.#slider.value);
      this.#seek(this.trace.positionAt(ms), ms);
    },
  });
  /** The time that is shown, if it is not that of the last event. @type {number | null} */
  #ms = null;
  /** The timer, while it plays. @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /** @param {Outcome} outcome */
  constructor(outcome) {
    this.trace = new Trace(outcome);
    this.cluster = new ClusterView(this.trace, () => this.#open(this.raft));
    this.raft = new RaftView(this.trace);
    /** @type {View} */
    this.view = this.cluster;
    const end = outcome.events.at(-1)?.at_ms || 1;
    Object.assign(this.#slider, { max: Math.ceil(end / 100) * 100, step: 100 });
    const marks = this.trace.story.slice(0, 3000).map(({ at_ms, kind }) =>
      h("i", {
        class: kind === "fault" ? "fault" : "",
        style: { left: `${(at_ms / end) * 100}%` },
      }),
    );
    const controls = h(
      "section",
      { class: "panel player", "aria-label": "Player" },
      h(
        "div",
        { class: "toolbar" },
        this.#buttons,
        h("label", { class: "grow" }, "Step by ", this.#unit),
        this.#tabs,
      ),
      h(
        "div",
        { class: "marks", title: "Long marks are faults, and short ones other events" },
        marks,
      ),
      this.#slider,
      this.#now,
    );
    this.root = h("div", { class: "stack" }, controls, this.#stage);
    // The seconds before the first leader show nothing.
    this.trace.seek(this.trace.story.find((it) => it.kind === "election")?.position ?? 0);
  }

  /** @param {View} view */
  #open(view) {
    this.view = view;
    this.render();
  }

  /** Stops playing, and moves. @param {number} position @param {number | null} ms */
  #seek(position, ms = null) {
    this.#ms = ms;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.trace.seek(position);
    this.render();
  }

  /** @param {number} ms */
  #play(ms) {
    const { trace } = this;
    const position = trace.positionAt(ms);
    if (position === trace.events.length || !this.root.isConnected) return this.#seek(position);
    this.#timer = setTimeout(() => this.#play(ms + FRAME_STEP_MS), FRAME_MS);
    this.#ms = ms;
    trace.seek(position);
    this.render();
  }

  /** The positions at which a step ends. */
  #stops() {
    const { story, events } = this.trace;
    if (this.#unit.value !== "step") {
      return story
        .filter((it) => this.#unit.value === "event" || it.kind === "fault")
        .map((it) => it.position);
    }
    const region = String(selectedRegion(this.trace)?.id);
    /** @type {number[]} */
    const stops = [];
    events.forEach(({ host, fields }, at) => {
      const isRoutine = /^REQUEST_(HEARTBEAT|CONFIRM)$/.test(fields["request"] ?? "");
      if (fields["region"] === region && host.startsWith("node-") && !isRoutine) stops.push(at + 1);
    });
    return stops;
  }

  render() {
    const { trace } = this;
    const [stops, end] = [this.#stops(), trace.events.length];
    const previous = stops.findLast((it) => it < trace.position) ?? 0;
    const next = stops.find((it) => it > trace.position) ?? end;
    const ms = this.#ms ?? trace.state.at_ms;
    const [isFirst, isLast] = [trace.position === 0, trace.position === end];
    patch(
      this.#buttons,
      button("Start", () => this.#seek(0), { off: isFirst }),
      button("Back", () => this.#seek(previous), { off: isFirst }),
      button("Step", () => this.#seek(next), { off: isLast, class: "primary" }),
      button("End", () => this.#seek(end), { off: isLast }),
      this.#timer === undefined
        ? button("Play", () => this.#play(ms + FRAME_STEP_MS), { off: isLast })
        : button("Pause", () => this.#seek(trace.position, ms)),
    );
    /** @param {string} name @param {View} view */
    const tab = (name, view) =>
      h(
        "button",
        {
          type: "button",
          "aria-pressed": String(view === this.view),
          onclick: () => this.#open(view),
        },
        name,
      );
    patch(this.#tabs, tab("Cluster", this.cluster), tab("Raft", this.raft));
    this.#slider.value = String(Math.ceil(ms / 100) * 100);
    this.#slider.ariaValueText = trace.clock(ms);
    const text = this.#unit.value === "step" ? trace.describeStep() : trace.describeChanges();
    patch(this.#now, h("b", {}, trace.clock(ms)), " ", text);
    if (this.view.root.parentNode !== this.#stage) this.#stage.replaceChildren(this.view.root);
    this.view.render();
  }
}

/** @implements {View} */
export class ReplayView {
  /** @type {HTMLInputElement} */
  #file = h("input", {
    type: "file",
    accept: ".json",
    onchange: () => this.#load(this.#file.files?.[0]),
  });
  #about = h("span", { class: "grow" });
  #problem = h("div");
  #body = h("div");
  root = h(
    "div",
    { class: "stack" },
    h(
      "p",
      { class: "muted" },
      "This is a simulation, not your cluster. To replay another seed, open the output of ",
      h("code", {}, "simulate --seed 7 --json"),
      ". The file stays in your browser.",
    ),
    h("div", { class: "toolbar" }, h("label", {}, "Trace ", this.#file), this.#about),
    this.#problem,
    this.#body,
  );
  /** @type {Player | null} */
  #player = null;
  #wasOpened = false;

  async #loadSample() {
    const { body } = await fetch("sample.json.gz");
    const sample = await new Response(body?.pipeThrough(new DecompressionStream("gzip"))).blob();
    if (!this.#file.value) await this.#load(sample);
  }

  /** @param {Blob | undefined} file */
  async #load(file) {
    if (!file) return;
    patch(this.#problem, "Reading…");
    try {
      if (file.size > LARGEST_MIB * 2 ** 20) {
        throw new Failure({ message: `this file is larger than ${LARGEST_MIB} MiB` });
      }
      const outcome = parse(await file.text());
      const { seed, scenario, violation } = outcome;
      this.#player = new Player(outcome);
      patch(
        this.#about,
        h("strong", {}, `Seed ${seed} `),
        violation ? badge("✕ failed", "bad") : badge("✓ passed", "good"),
        h("span", { class: "muted" }, ` ${scenario}`),
        violation && h("pre", { class: "failure", tabindex: 0 }, violation),
      );
      patch(this.#problem);
      this.#body.replaceChildren(this.#player.root);
      this.render();
    } catch (error) {
      // The trace that was open stays.
      patch(this.#problem, failure(error));
    }
  }

  render() {
    if (!this.#wasOpened) this.#loadSample().catch((error) => patch(this.#body, failure(error)));
    this.#wasOpened = true;
    this.#player?.render();
  }
}
