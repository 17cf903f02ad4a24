// A live line plot of points that are a second apart.

import { h, patch, svg } from "./dom.js";
import { clock, timeOfDay } from "./format.js";

/** @import { Point } from "./types.js" */
/** @typedef {{label: string, field: Exclude<keyof Point, "Time">}} Series */

/** The time axis grows with the data, between these lengths. */
const SPAN_S_MIN = 60;
export const SPAN_S_MAX = 300;
/** The height of the SVG's coordinate system. Its width is the span in seconds. */
const HEIGHT = 100;

/**
 * The least round number that is at least `value`, and whose half is round too.
 * @param {number} value
 */
function roundUp(value) {
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * ([1, 2, 3, 4, 6, 8].find((factor) => factor * unit >= value) ?? 10);
}

/**
 * Splits a series where no server has reported a second. An idle second has no latency, and the line passes over it.
 * @param {Point[]} points
 * @param {Series["field"]} field
 */
function runsOf(points, field) {
  /** @type {{time: number, value: number}[][]} */
  const runs = [];
  let previous = -Infinity;
  for (const { Time: time, [field]: value } of points) {
    if (time !== previous + 1) runs.push([]);
    if (value !== null) runs.at(-1)?.push({ time, value });
    previous = time;
  }
  return runs.filter((run) => run.length > 0);
}

export class Plot {
  element;
  #legend = h("div", { class: "legend" });
  #yAxis = h("div", { class: "y-axis" });
  #xAxis = h("div", { class: "x-axis" });
  #idle = h("p", { class: "idle muted" }, "Nothing measured in this period");
  #canvas = svg("svg", { preserveAspectRatio: "none", tabindex: 0, role: "img" });
  /** @type {Point[]} */
  #points = [];
  /** @type {number | null} the second that the pointer or the arrow keys have chosen */
  #cursor = null;
  #start = 0;
  #end = SPAN_S_MIN;
  #options;

  /**
   * @param {object} options
   * @param {string} options.title
   * @param {Series[]} options.series
   * @param {(value: number) => string} options.format
   * @param {number} options.topMin the least top of the value axis
   */
  constructor(options) {
    this.#options = options;
    const canvas = this.#canvas;
    canvas.setAttribute("aria-label", `${options.title}. The arrow keys choose a second.`);
    canvas.onpointermove = ({ clientX }) => {
      const { left, width } = canvas.getBoundingClientRect();
      this.#point(this.#start + Math.round(((clientX - left) / width) * (this.#end - this.#start)));
    };
    canvas.onkeydown = ({ key }) => {
      if (key === "ArrowLeft") this.#point((this.#cursor ?? this.#end) - 1);
      if (key === "ArrowRight") this.#point((this.#cursor ?? this.#end) + 1);
    };
    canvas.onpointerleave = canvas.onblur = () => this.#point(null);
    const caption = h("figcaption", {}, h("h2", {}, options.title), this.#legend);
    this.element = h("figure", { class: "card plot" }, caption, this.#yAxis, canvas, this.#xAxis, this.#idle);
  }

  /** @param {Point[]} points in order of time, within `SPAN_S_MAX` */
  show(points) {
    this.#points = points;
    this.#end = points.at(-1)?.Time ?? Math.floor(Date.now() / 1000);
    this.#start = Math.min(points[0]?.Time ?? this.#end, this.#end - SPAN_S_MIN);
    this.#point(this.#cursor);
  }

  /** @param {number | null} time */
  #point(time) {
    this.#cursor = time && Math.max(this.#start, Math.min(time, this.#end));
    this.#draw();
    this.#drawLegend();
  }

  #draw() {
    const { series, format, topMin } = this.#options;
    const span = this.#end - this.#start;
    const values = series.flatMap(({ field }) => this.#points.flatMap((point) => point[field] ?? []));
    this.#idle.hidden = values.length > 0;
    const top = roundUp(Math.max(topMin, ...values));
    /** @param {{time: number, value: number}} point */
    const position = ({ time, value }) => `${time - this.#start} ${(HEIGHT * (1 - value / top)).toFixed(1)}`;
    const lines = series.map(({ field }, number) => {
      const runs = runsOf(this.#points, field);
      const paths = runs.map((run) => `M${run.map(position).join("L")}`);
      // Dots tell single measurements from the line between them.
      const measured = new Set(runs.flat().map(({ time }) => time));
      const single = runs.flat().filter(({ time }) => !measured.has(time - 1) && !measured.has(time + 1));
      const dots = single.map((point) => `M${position(point)}h0`);
      const areas = runs.map((run, at) => `${paths[at]}V${HEIGHT}H${(run[0]?.time ?? 0) - this.#start}z`);
      return svg(
        "g",
        { class: `series-${number}` },
        number === 0 && svg("path", { class: "area", d: areas.join("") }),
        svg("path", { class: "trace", d: paths.join("") }),
        svg("path", { class: "trace dots", d: dots.join("") }),
      );
    });
    const grid = svg("path", { class: "grid", d: `M0 0h${span}M0 ${HEIGHT / 2}h${span}M0 ${HEIGHT}h${span}` });
    const cursor = svg("path", { class: "cursor", d: `M${(this.#cursor ?? 0) - this.#start} 0V${HEIGHT}` });
    this.#canvas.setAttribute("viewBox", `0 0 ${span} ${HEIGHT}`);
    patch(this.#canvas, grid, lines.reverse(), this.#cursor !== null && cursor);
    patch(this.#yAxis, [top, top / 2, 0].map((value) => h("span", {}, format(value))));
    const times = [timeOfDay(this.#start), timeOfDay(this.#start + span / 2), clock(this.#end)];
    patch(this.#xAxis, times.map((time) => h("span", {}, time)));
  }

  #drawLegend() {
    const { series, format } = this.#options;
    const point = this.#points.find(({ Time }) => Time === (this.#cursor ?? this.#end));
    const items = series.map(({ label, field }, number) => {
      const value = point?.[field] ?? null;
      return h("span", { class: `series-${number}` }, label, h("b", {}, value === null ? "–" : format(value)));
    });
    patch(this.#legend, items, this.#cursor !== null && h("time", {}, clock(this.#cursor)));
  }
}
