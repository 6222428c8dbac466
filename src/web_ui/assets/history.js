// Device history, which each device's own board stores: sparklines, a sensor's day or week, and recent changes.

import { bidi, el, errorText, isolate, mutedLine, setAttr, setContent, statusLine, svgEl } from "./dom.js";
import { capitalize, formatDay, formatTime, formatTimestamp, withMinus } from "./format.js";
import { linePlot, scalePoints, valueRange } from "./plot.js";
import { apiGet } from "./server.js";
import { describeCause, isOutdated, model, stateLabel } from "./state.js";

/** Each sensor's last 24 hours, by device ID. They are fetched once, and the current value comes from the event stream. */
const sparklinePoints = new Map();

let notifyHistoryLoaded = () => {};

/** Registers the function to call when a sparkline's data has arrived. */
export function onHistoryLoaded(listener) {
  notifyHistoryLoaded = listener;
}

const withDates = (points) => points.map(([at, ...values]) => [new Date(at * 1000), ...values]);

async function fetchHistory(device, hours) {
  const { measured, events } = await apiGet("past", { device: device.id, hours, shown: true });
  return { measured: withDates(measured), events };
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
  return isOutdated(device) || !Number.isFinite(value) ? points : [...points, [new Date(), value, value, value, Array(3).fill(device.rounded)]];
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
    const [low, high, now] = [lowest[4][1], highest[4][2], device.rounded].map(withMinus);
    const label = `${device.name}, last ${isWeek ? "week" : "24 hours"}: lowest ${low}, highest ${high}, now ${now} ${device.unit}`;
    const facts = [fact("Lowest", low, formatTimestamp(lowest[0])), fact("Now", now, isOutdated(device) ? "last known" : formatTime(new Date())), fact("Highest", high, formatTimestamp(highest[0]))];
    setContent(body, el("dl", { class: "facts" }, facts), linePlot(points, device.unit, isWeek, label));
  };
  const day = el("button", { onclick: () => render(false) }, "Day");
  const week = el("button", { onclick: () => render(true) }, "Week");
  render(false);
  return [el("p", { class: "choice", role: "group", "aria-label": "Time range" }, day, week), body];
}

/** A list starts with this many entries, and "Show more" adds as many. */
const PAGE_SIZE = 30;

/** An open list is reloaded at most this often. */
const REFRESH_MS = 1000;

/** The board records an unknown condition only after five seconds, so a list is loaded again this long after a change. */
const SETTLE_MS = 6000;

function eventLabel(device, { state, rounded, wanted_by }) {
  if (wanted_by) return "Held off";
  if (state === "unknown") return device.virtual ? "Unknown" : "Failed";
  return device.number ? bidi`${withMinus(rounded)} ${device.unit || ""}` : stateLabel({ ...device, state, rounded });
}

function eventCause(device, { state, by, cause, detail, wanted_by }) {
  if (state === "unknown") return el("span", { class: "error" }, isolate(capitalize(by)));
  return el("span", { class: "muted" }, describeCause(cause, device.board), detail && bidi` (${detail})`, wanted_by && wanted_by !== by && bidi`, although ${wanted_by} wanted on`);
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

/** Calls `load` now, and after each change of the device until `element` has left the page. `load` returns false to be retried. */
async function loadOnChange(element, id, load) {
  let loaded;
  let dueAt = 0;
  do {
    const { state, since, by, health, progress, control } = model.devices.get(id) || {};
    const current = JSON.stringify([state, since, by, health, progress, control, model.disconnectedAt]);
    const hasChanged = current !== loaded;
    if (hasChanged || Date.now() >= dueAt) {
      loaded = current;
      const isLoaded = await load();
      dueAt = hasChanged || !isLoaded ? Date.now() + SETTLE_MS : Infinity;
    }
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
  } while (element.isConnected);
}

/** A device's changes, and the rules that were held off. The list stays current. */
function eventHistory(device) {
  let events = [];
  let shown = PAGE_SIZE;
  const render = () => {
    setContent(list, eventItems(device, events.slice(-shown)));
    more.hidden = events.length <= shown;
  };
  const showMore = () => {
    shown += PAGE_SIZE;
    render();
  };
  const message = el("div", {}, statusLine("Loading the history…"));
  const list = el("ol", { class: "changes" });
  const more = el("button", { hidden: true, onclick: showMore }, "Show more");
  const section = el("section", {}, el("h3", {}, "History"), message, list, more);

  loadOnChange(section, device.id, async () => {
    try {
      ({ events } = await fetchHistory(device, 168));
    } catch (error) {
      setContent(message, loadError(error));
      return false;
    }
    setContent(message, !events.length && mutedLine("No changes recorded yet."));
    render();
    return true;
  });
  return section;
}

const loadError = (error) => mutedLine("Cannot load the history. ", errorText(error));

/** Returns an element that shows the device's history once it has loaded. */
export function historyView(device) {
  const isSetPoint = device.number && !device.number.max_age_ms;
  if (device.kind !== "sensor" || isSetPoint) return eventHistory(device);

  const section = el("section", {}, statusLine("Loading the history…"));
  fetchHistory(device, 168).then(
    ({ measured }) => setContent(section, sensorHistory(device, measured)),
    (error) => setContent(section, loadError(error)),
  );
  return section;
}
