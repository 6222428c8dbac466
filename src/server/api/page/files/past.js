// The past of devices, which their own boards keep: a small line beside each sensor, the day or the week, and the last changes.

import { draw, make } from "./dom.js";
import { cause, isOld, stateWord } from "./house.js";
import { plot, range, scaled } from "./plot.js";
import { get } from "./server.js";
import { capital, clock, dayOf, number, when } from "./words.js";

/** Asked once for each page. What comes later is in the reports, which the page gets anyway. */
const days = new Map();

let arrived = () => {};

export function onArrival(redraw) {
  arrived = redraw;
}

const timesOf = (points) => points.map(([at, ...values]) => [new Date(at * 1000), ...values]);

async function past(device, hours) {
  const { measured, changes } = await get("past", { device: device.id, hours });
  return { measured: timesOf(measured), changes: timesOf(changes) };
}

/** What is asked for waits for the one before: a small board has other things to do. */
let queue = Promise.resolve();

function dayOfSensor(device) {
  if (!days.has(device.id)) {
    days.set(device.id, []);
    queue = queue.then(async () => {
      const { measured } = await past(device, 24).catch(() => ({ measured: [] }));
      if (!measured.length) return;
      days.set(device.id, measured);
      arrived(device.id);
    });
  }
  return days.get(device.id);
}

/** A line appears once there is one. */
export const hasDay = ({ id }) => Boolean(days.get(id)?.length);

/** With what is measured now. */
const upToNow = (device, measured, hours) => {
  const [from, value] = [Date.now() - hours * 3600000, parseFloat(device.state)];
  const points = measured.filter(([at]) => at >= from);
  return isOld(device) || !Number.isFinite(value) ? points : [...points, [new Date(), value, value, value]];
};

/** The last day as a line without words; the number beside it says the rest. */
export function sparkline(device) {
  const points = upToNow(device, dayOfSensor(device), 24);
  if (points.length < 3) return null;
  const [low, high] = range(points);
  // A quiet sensor stays a quiet line.
  const spare = Math.max(0, 1 - (high - low)) / 2;
  const { path, x, y } = scaled(points, 240, 20, [low - spare, high + spare]);
  const [at, value] = points[points.length - 1];
  const end = draw("circle", { cx: x(at), cy: y(value), r: 2.6 });
  return draw("svg", { class: "spark", viewBox: "-2 -4 246 28", preserveAspectRatio: "none", "aria-hidden": "true" }, draw("path", { d: path }), end);
}

/** The day or the week of a sensor. */
function course(device, measured) {
  const body = make("div");
  const fill = (isWeek) => {
    const hours = isWeek ? 168 : 24;
    const points = upToNow(device, measured, hours);
    day.setAttribute("aria-pressed", String(!isWeek));
    week.setAttribute("aria-pressed", String(isWeek));
    if (points.length < 2) {
      const soon = "Its board keeps a value every 15 minutes. The first ones are there in half an hour.";
      return body.replaceChildren(make("p", { class: "about" }, soon));
    }
    const lowest = points.reduce((best, point) => (point[2] < best[2] ? point : best));
    const highest = points.reduce((best, point) => (point[3] > best[3] ? point : best));
    const fact = (name, value, time) =>
      make("div", {}, make("dt", {}, name), make("dd", {}, `${value} ${device.unit}`), make("dd", { class: "about" }, time));
    const [low, high, now] = [number(lowest[2], device.unit), number(highest[3], device.unit), device.state.replace("-", "−")];
    const label = `${device.name}, last ${isWeek ? "week" : "24 hours"}: lowest ${low}, highest ${high}, now ${now} ${device.unit}`;
    const facts = [fact("Lowest", low, when(lowest[0])), fact("Now", now, isOld(device) ? "last known" : clock(new Date())), fact("Highest", high, when(highest[0]))];
    body.replaceChildren(make("dl", { class: "facts" }, ...facts), plot(points, device.unit, isWeek, label));
  };
  const day = make("button", { onclick: () => fill(false) }, "Day");
  const week = make("button", { onclick: () => fill(true) }, "Week");
  fill(false);
  return [make("p", { class: "choice", role: "group", "aria-label": "Time" }, day, week), body];
}

function changeList(device, changes) {
  const entries = [];
  let day = "";
  for (const [at, state, by] of [...changes].reverse()) {
    if (dayOf(at) !== day) entries.push(make("li", { class: "day" }, (day = dayOf(at))));
    const isFailed = state === "unknown";
    const isOff = state === "off" || state === "0%";
    const word = make("strong", {}, isFailed ? "Failed" : stateWord({ ...device, state }));
    const why = make("span", { class: isFailed ? "error" : "about" }, isFailed ? capital(by) : cause(by, device.board));
    entries.push(make("li", { "data-look": isOff ? "off" : "on" }, make("time", { datetime: at.toISOString() }, clock(at)), word, why));
  }
  if (!entries.length) return [make("p", { class: "about" }, "No change is known yet.")];
  return [make("h3", {}, changes.length > 1 ? `Last ${changes.length} changes` : "Last change"), make("ol", { class: "changes" }, ...entries)];
}

/** What is known of its past, in an element that fills once it is there. */
export function pastOf(device) {
  const section = make("section", { class: "past" }, make("p", { class: "about", role: "status" }, "Asking its board…"));
  past(device, 168).then(
    ({ measured, changes }) => section.replaceChildren(...(device.kind === "sensor" ? course(device, measured) : changeList(device, changes))),
    (error) => section.replaceChildren(make("p", { class: "about" }, `Its past is not known: ${error.message}`)),
  );
  return section;
}
