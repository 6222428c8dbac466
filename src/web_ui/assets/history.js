// Device history, which each device's own board stores: sparklines, a sensor's day or week, and recent changes.

import { bidi, el, errorText, isolate, mutedLine, setAttr, setContent, statusLine, svgEl } from "./dom.js";
import { capitalize, formatDay, formatNumber, formatTime, formatTimestamp, withMinus } from "./format.js";
import { linePlot, scalePoints, valueRange } from "./plot.js";
import { apiGet } from "./server.js";
import { describeCause, isOutdated, stateLabel } from "./state.js";

/** Each sensor's last 24 hours, by device ID. They are fetched once, and the current value comes from the event stream. */
const sparklinePoints = new Map();

let notifyHistoryLoaded = () => {};

/** Registers the function to call when a sparkline's data has arrived. */
export function onHistoryLoaded(listener) {
  notifyHistoryLoaded = listener;
}

const withDates = (points) => points.map(([at, ...values]) => [new Date(at * 1000), ...values]);

async function fetchHistory(device, hours) {
  const { measured, changes } = await apiGet("past", { device: device.id, hours });
  return { measured: withDates(measured), changes: withDates(changes) };
}

/** Sparklines are fetched one at a time, to limit the load on a small board. */
let fetchQueue = Promise.resolve();

function lastDay(device) {
  if (!sparklinePoints.has(device.id)) {
    sparklinePoints.set(device.id, []);
    fetchQueue = fetchQueue.then(async () => {
      const { measured } = await fetchHistory(device, 24).catch(() => ({ measured: [] }));
      if (!measured.length) return;
      sparklinePoints.set(device.id, measured);
      notifyHistoryLoaded();
    });
  }
  return sparklinePoints.get(device.id);
}

export const hasSparkline = ({ id }) => Boolean(sparklinePoints.get(id)?.length);

/** Returns the points of the last `hours`, followed by the current value. */
function recentPoints(device, measured, hours) {
  const [from, value] = [Date.now() - hours * 3600000, parseFloat(device.state)];
  const points = measured.filter(([at]) => at >= from);
  return isOutdated(device) || !Number.isFinite(value) ? points : [...points, [new Date(), value, value, value]];
}

/** The last 24 hours as a small line without axes. */
export function sparkline(device) {
  const points = recentPoints(device, lastDay(device), 24);
  if (points.length < 3) return null;
  const [low, high] = valueRange(points);
  // The vertical range is at least 1, so that noise does not look like a large change.
  const padding = Math.max(0, 1 - (high - low)) / 2;
  const { path, x, y } = scalePoints(points, 240, 20, [low - padding, high + padding]);
  const [at, value] = points[points.length - 1];
  const end = svgEl("circle", { cx: x(at), cy: y(value), r: 2.6 });
  return svgEl("svg", { class: "spark", viewBox: "-2 -4 246 28", preserveAspectRatio: "none", "aria-hidden": "true" }, svgEl("path", { d: path }), end);
}

/** A plot of a sensor's last day or week. */
function sensorHistory(device, measured) {
  const body = el("div");
  const render = (isWeek) => {
    const points = recentPoints(device, measured, isWeek ? 168 : 24);
    setAttr(day, "aria-pressed", String(!isWeek));
    setAttr(week, "aria-pressed", String(isWeek));
    if (points.length < 2) return setContent(body, mutedLine("No history yet. The board records a value every 15 minutes."));
    const lowest = points.reduce((best, point) => (point[2] < best[2] ? point : best));
    const highest = points.reduce((best, point) => (point[3] > best[3] ? point : best));
    const fact = (name, value, time) => el("div", {}, el("dt", {}, name), el("dd", {}, bidi`${value} ${device.unit}`), el("dd", { class: "muted" }, time));
    const [low, high, now] = [formatNumber(lowest[2], device.unit), formatNumber(highest[3], device.unit), withMinus(device.state)];
    const label = `${device.name}, last ${isWeek ? "week" : "24 hours"}: lowest ${low}, highest ${high}, now ${now} ${device.unit}`;
    const facts = [fact("Lowest", low, formatTimestamp(lowest[0])), fact("Now", now, isOutdated(device) ? "last known" : formatTime(new Date())), fact("Highest", high, formatTimestamp(highest[0]))];
    setContent(body, el("dl", { class: "facts" }, facts), linePlot(points, device.unit, isWeek, label));
  };
  const day = el("button", { onclick: () => render(false) }, "Day");
  const week = el("button", { onclick: () => render(true) }, "Week");
  render(false);
  return [el("p", { class: "choice", role: "group", "aria-label": "Time range" }, day, week), body];
}

function changeList(device, changes) {
  if (!changes.length) return mutedLine("No changes recorded yet.");
  const entries = [];
  let day = "";
  for (const [at, state, by] of [...changes].reverse()) {
    if (formatDay(at) !== day) entries.push(el("li", { class: "day" }, (day = formatDay(at))));
    const isFailed = state === "unknown";
    const label = el("strong", { class: (state === "off" || state === "0%") && "off" }, isFailed ? "Failed" : stateLabel({ ...device, state }));
    const cause = el("span", { class: isFailed ? "error" : "muted" }, isFailed ? isolate(capitalize(by)) : describeCause(by, device.board));
    entries.push(el("li", {}, el("time", { datetime: at.toISOString() }, formatTime(at)), label, cause));
  }
  return [el("h3", {}, "History"), el("ol", { class: "changes" }, entries)];
}

/** Returns an element that shows the device's history once it has loaded. */
export function historyView(device) {
  const section = el("section", {}, statusLine("Loading the history…"));
  fetchHistory(device, 168).then(
    ({ measured, changes }) => setContent(section, device.kind === "sensor" ? sensorHistory(device, measured) : changeList(device, changes)),
    (error) => setContent(section, mutedLine("Cannot load the history. ", errorText(error))),
  );
  return section;
}
