// Device history, which each device's own board stores: sparklines, a sensor's day or week, and recent changes.

import { announce, bidi, el, elementCache, isolate, mutedLine, serverText, setAttr, statusLine, svgEl, syncChildren } from "./dom.js";
import { capitalize, formatDay, formatTime, formatTimestamp, withMinus } from "./format.js";
import { linePlot, scalePoints, valueRange } from "./plot.js";
import { every, query } from "./queries.js";
import { scheduleRender } from "./render.js";
import { apiGet } from "./server.js";
import { describeCause, isOffline, isOutdated, stateLabel } from "./state.js";

/** A board records a sensor's value at this interval. */
const RECORD_INTERVAL_MS = 15 * 60000;

/** Each sensor's last 24 hours, by device ID. Unlike queries, they outlast the section, because a house may have hundreds. */
const sparklines = new Map();

const withDates = (points) => points.map(([at, ...values]) => [new Date(at * 1000), ...values]);

async function fetchHistory(device, hours, signal) {
  const { measured, events } = await apiGet("past", { device: device.id, hours, shown: true }, signal);
  return { measured: withDates(measured), events };
}

/** Sparklines are fetched one at a time, to limit the load on a small board. */
let fetchQueue = Promise.resolve();

/** Fetches a sensor's sparkline if that is due. Returns a number that changes with its points. */
export function sparklineVersion(device) {
  if (device.kind !== "sensor") return 0;
  const entry = sparklines.get(device.id) ?? { points: [], version: 0, dueAtMs: 0 };
  sparklines.set(device.id, entry);
  if (Date.now() >= entry.dueAtMs && !isOutdated(device)) {
    entry.dueAtMs = Date.now() + RECORD_INTERVAL_MS;
    fetchQueue = fetchQueue.then(async () => {
      const { measured } = await fetchHistory(device, 24).catch(() => ({ measured: entry.points }));
      Object.assign(entry, { points: measured, version: entry.version + 1 });
      scheduleRender();
    });
  }
  return entry.version;
}

/** Returns the points of the last `hours`, followed by the current value. */
function recentPoints(device, measured, hours) {
  const [from, value] = [Date.now() - hours * 3600000, parseFloat(device.state)];
  const points = measured.filter(([at]) => at >= from);
  return isOutdated(device) || !Number.isFinite(value) ? points : [...points, [new Date(), value, value, value, Array(3).fill(device.rounded)]];
}

/** The last 24 hours as a small line without axes. */
export function sparkline(device) {
  const points = recentPoints(device, sparklines.get(device.id).points, 24);
  if (points.length < 3) return null;
  const [low, high] = valueRange(points);
  // The vertical range is at least 1, so that noise does not look like a large change.
  const padding = Math.max(0, 1 - (high - low)) / 2;
  const { path, x, y } = scalePoints(points, 240, 20, [low - padding, high + padding]);
  const [at, value] = points[points.length - 1];
  const end = svgEl("circle", { cx: x(at), cy: y(value), r: 2.6 });
  return svgEl("svg", { class: "spark", viewBox: "-2 -4 246 28", preserveAspectRatio: "none", "aria-hidden": "true" }, svgEl("path", { d: path }), end);
}

function sensorPlot(device, measured, isWeek) {
  const points = recentPoints(device, measured, isWeek ? 168 : 24);
  if (points.length < 2) return mutedLine("No history yet. The board records a value every 15 minutes.");
  const lowest = points.reduce((best, point) => (point[2] < best[2] ? point : best));
  const highest = points.reduce((best, point) => (point[3] > best[3] ? point : best));
  const fact = (name, value, at) => el("div", {}, el("dt", {}, name), el("dd", {}, bidi`${value} ${device.unit}`), el("dd", { class: "muted" }, formatTimestamp(at)));
  const [low, high] = [lowest[4][1], highest[4][2]].map(withMinus);
  const label = `${device.name}, last ${isWeek ? "week" : "24 hours"}: lowest ${low}, highest ${high} ${device.unit}`;
  return el("div", {}, el("dl", { class: "facts" }, fact("Lowest", low, lowest[0]), fact("Highest", high, highest[0])), linePlot(points, device.unit, isWeek, label));
}

/** A plot of a sensor's last day or week. */
function sensorHistory() {
  let isWeek = false;
  const rangeButton = (text, value) => {
    const onclick = () => {
      isWeek = value;
      scheduleRender();
    };
    return el("button", { onclick }, text);
  };
  const [cached, status, day, week] = [elementCache(), statusLine(), rangeButton("Day", false), rangeButton("Week", true)];
  const choice = el("p", { class: "choice", role: "group", "aria-label": "Time range" }, day, week);
  const element = el("section");
  const update = (device) => {
    const history = query(`readings ${device.id}`, [every(60000), isOutdated(device)], (signal) => fetchHistory(device, 168, signal));
    const measured = history.data?.measured;
    announce(status, history.describe("the history"));
    setAttr(day, "aria-pressed", String(!isWeek));
    setAttr(week, "aria-pressed", String(isWeek));
    const inputs = [measured?.[measured.length - 1], device.name, device.state, device.unit, isOutdated(device), isWeek, innerWidth];
    syncChildren(element, status, measured && [choice, cached("plot", inputs, () => sensorPlot(device, measured, isWeek))]);
  };
  return { element, update };
}

/** A list starts with this many entries, and "Show more" adds as many. */
const PAGE_SIZE = 30;

/** Some entries, such as an unknown condition, are recorded without a change of the device. */
const EVENTS_POLL_MS = 3000;

function eventLabel(device, { state, rounded, wanted_by }) {
  if (wanted_by) return "Held off";
  if (state === "unknown") return device.virtual ? "Unknown" : "Failed";
  return device.number ? bidi`${withMinus(rounded)} ${device.unit || ""}` : stateLabel({ ...device, state, rounded });
}

function eventCause(device, { state, by, cause, detail, wanted_by }) {
  if (state === "unknown") return el("span", { class: "error" }, el("bdi", {}, serverText(capitalize(by))));
  return el("span", { class: "muted" }, describeCause(cause, device.board), detail && bidi` (${el("bdi", {}, serverText(detail))})`, wanted_by && wanted_by !== by && bidi`, although ${wanted_by} wanted on`);
}

/** The items of a list, newest first, with a heading for each day. */
function eventItems(device, events) {
  const items = [];
  let day = "";
  for (const event of [...events].reverse()) {
    const at = new Date(event.at_s * 1000);
    if (formatDay(at) !== day) items.push(el("li", { class: "day" }, (day = formatDay(at))));
    const label = el("strong", { class: (event.state === "off" || event.state === "0%") && "off" }, eventLabel(device, event));
    items.push(el("li", {}, el("time", { datetime: at.toISOString() }, formatTime(at)), label, eventCause(device, event)));
    if (event.omitted) items.push(el("li", { class: "day" }, `${event.omitted} more not shown`));
  }
  return items;
}

/** A device's changes, and the rules that were held off. */
function eventHistory() {
  let shown = PAGE_SIZE;
  const showMore = () => {
    shown += PAGE_SIZE;
    scheduleRender();
  };
  const [cached, status, more] = [elementCache(), statusLine(), el("button", { onclick: showMore }, "Show more")];
  const heading = el("h3", {}, "History");
  const element = el("section");
  const update = (device) => {
    const history = query(`changes ${device.id}`, [device.state, device.since, device.by, every(EVENTS_POLL_MS)], (signal) => fetchHistory(device, 168, signal));
    const events = history.data?.events ?? [];
    announce(status, history.describe("the history") || (!events.length && "No changes recorded yet."));
    const items = eventItems(device, events.slice(-shown));
    const list = cached("list", items.map((item) => item.textContent), () => el("ol", { class: "changes" }, items));
    syncChildren(element, heading, status, list, events.length > shown && more);
  };
  return { element, update };
}

/** The history in a device's dialog. */
export function historyView() {
  const [element, missing, readings, changes] = [el("div", { class: "history" }), mutedLine(), sensorHistory(), eventHistory()];
  const update = (device) => {
    const isSetPoint = device.number && !device.number.max_age_ms;
    const view = device.kind !== "sensor" || isSetPoint ? changes : readings;
    const isMissing = isOffline(device.board);
    announce(missing, isMissing && bidi`The history is on ${device.board}, which is offline.`);
    if (!isMissing) view.update(device);
    syncChildren(element, isMissing ? missing : view.element);
  };
  return { element, update };
}
