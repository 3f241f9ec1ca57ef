// @ts-check
// Charts of the series that the console records in the background.
import { get, path } from "./api.js";
import { timeChart } from "./chart.js";
import { fill, h } from "./dom.js";
import { number } from "./format.js";
import { repeat } from "./refresh.js";
import { select } from "./widgets.js";

const REFRESH_S = 2;
const LINES_MAX = 6;
const RANGES = [
  ["5", "Last 5 minutes"],
  ["15", "Last 15 minutes"],
  ["60", "Last hour"],
];

/** @typedef {import("./chart.js").Line} Line */
/** @typedef {Record<string, Record<string, (number | null)[]>>} Series by metric and subject; "" is the total */
/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {(series: Series) => Line[]} lines
 * @property {string=} unit
 * @property {((value: number) => string)=} format writes a value, in place of `unit`
 * @property {boolean=} hidesNewest
 */

/** @param {number} value */
export const rounded = (value) => number(value < 10 ? Number(value.toPrecision(2)) : Math.round(value));

/** @param {number} ms */
const clock = (ms) => new Date(ms).toLocaleTimeString(undefined, { hourCycle: "h23" });

/**
 * A line for each subject of a metric; of too many, those with the largest values.
 * @param {string} metric
 * @returns {Chart["lines"]}
 */
export const bySubject =
  (metric, prefix = "") =>
  (series) =>
    Object.entries(series[metric] ?? {})
      .filter(([subject, values]) => subject && values.some((value) => value !== null))
      .map(([subject, values]) => ({ name: prefix + subject, values, peak: Math.max(...values.map(Number)) }))
      .sort((a, b) => b.peak - a.peak)
      .slice(0, LINES_MAX)
      .sort((a, b) => a.name.localeCompare(b.name, undefined, { numeric: true }));

/**
 * A line for each metric, for a request that names one subject.
 * @param {Record<string, string>} names by metric
 * @returns {Chart["lines"]}
 */
export const byMetric = (names) => (series) =>
  Object.entries(names).flatMap(([metric, name]) =>
    Object.values(series[metric] ?? {}).map((values) => ({ name, values })),
  );

/**
 * The control for how far the charts of a screen reach back. The choice is in the URL.
 * @param {any} context
 */
export function rangeControl(context) {
  const control = select(RANGES, "15");
  control.setAttribute("aria-label", "Time range");
  control.addEventListener("change", () => setTimeout(() => dispatchEvent(new Event("range"))));
  return context.inUrl("minutes", control);
}

/**
 * Panels that stay up to date while the screen is open.
 * @param {any} context
 * @param {{source: string, subject?: string, cluster?: string}} request
 * @param {(Chart | ((series: Series) => Chart))[]} charts a function chooses a chart by the values
 */
export function liveCharts(context, { cluster = context.cluster, ...request }, charts) {
  const panels = charts.map(() => h(".panel"));
  /** @param {{times: number[], series: Series}} history */
  const draw = ({ times, series }) => {
    charts.forEach((each, i) => {
      const { title, lines, unit = "", format, hidesNewest } = typeof each === "function" ? each(series) : each;
      // A reader who points at a value keeps it.
      if (panels[i].querySelector("svg:hover") && matchMedia("(hover: hover)").matches) return;
      const write = format ?? ((/** @type {number} */ value) => rounded(value) + unit);
      fill(panels[i], timeChart(title, times, lines(series), clock, write, { hidesNewest }));
    });
  };
  // While a request fails, the time axis shows how old the chart is, and the screen's own request says why.
  const load = () =>
    get(path`${cluster}/metrics`, { ...request, minutes: context.query.get("minutes") }).then(draw, () => {});
  draw({ times: [], series: {} });
  load();
  repeat(context, REFRESH_S, load);
  addEventListener("range", load);
  context.onLeave(() => removeEventListener("range", load));
  return panels;
}
