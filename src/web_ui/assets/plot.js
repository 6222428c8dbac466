// A line plot with a cursor that follows the pointer and the arrow keys.

import { el, svgEl } from "./dom.js";
import { formatDay, formatTime, formatWeekday, startOfDay, withMinus } from "./format.js";

/** Returns the SVG path through `points`, and the functions that map a time to x and a value to y. */
export function scalePoints(points, width, height, [low, high]) {
  const [first, last] = [points[0][0], points[points.length - 1][0]];
  const x = (time) => ((time - first) / (last - first || 1)) * width;
  const y = (value) => height - ((value - low) / (high - low || 1)) * height;
  const path = points.map(([time, value], index) => `${index ? "L" : "M"}${x(time).toFixed(1)} ${y(value).toFixed(1)}`).join("");
  return { x, y, path };
}

/** Returns the lowest and the highest value, including each point's minimum and maximum. */
export const valueRange = (points) => [
  Math.min(...points.map(([, value, low = value]) => low)),
  Math.max(...points.map(([, value, , high = value]) => high)),
];

/** Returns about four values for the y axis, spaced by 1, 2 or 5 times a power of ten. */
function valueTicks(low, high) {
  const rough = (high - low) / 3 || 1;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].find((factor) => factor * power >= rough) * power;
  const lines = [];
  for (let value = Math.floor(low / step) * step; value < high + step; value += step) lines.push(value);
  return lines;
}

const HOUR_MS = 3600000;

/** Yields the times and labels for the x axis: every day, or every six hours. */
function* timeTicks(points, isWeek) {
  const [first, last] = [points[0][0], points[points.length - 1][0]];
  for (let time = startOfDay(first); time <= last; time = new Date(time.getTime() + (isWeek ? 24 : 6) * HOUR_MS)) {
    if (time >= first) yield [time, isWeek ? formatWeekday(time).slice(0, 3) : formatTime(time)];
  }
}

/** Each point is `[time, value]`, followed by the minimum and maximum of its interval, and a list of all three, rounded. */
export function linePlot(points, unit, isWeek, label, space = Math.min(innerWidth, 620) - 48) {
  // One SVG unit is one CSS pixel, so that the labels match the surrounding text.
  const [width, height] = [space - 48, 190];
  const outer = width + 48;
  const lines = valueTicks(...valueRange(points));
  const { path, x, y } = scalePoints(points, width, height, [lines[0], lines[lines.length - 1]]);
  const svg = svgEl("svg", {
    class: "plot",
    viewBox: `-38 -10 ${outer} 232`,
    width: outer,
    role: "slider",
    "data-id": "plot",
    tabindex: "0",
    "aria-label": label,
    "aria-valuemin": "0",
    "aria-valuemax": String(points.length - 1),
  });
  for (const value of lines) {
    const text = withMinus(String(Number(value.toFixed(2))));
    svg.append(svgEl("path", { class: "grid", d: `M0 ${y(value)}H${width}` }), svgEl("text", { x: -8, y: y(value) + 4, "text-anchor": "end" }, text));
  }
  for (const [time, text] of timeTicks(points, isWeek)) {
    svg.append(svgEl("path", { class: "grid", d: `M${x(time)} ${height}v6` }), svgEl("text", { x: x(time), y: height + 22, "text-anchor": "middle" }, text));
  }
  svg.append(svgEl("path", { class: "area", d: `${path}V${height}H0z` }), svgEl("path", { class: "line", d: path }));
  const cursor = svgEl("g", { class: "cursor" });
  svg.append(cursor);
  const readout = el("p", { class: "muted", "aria-hidden": "true" }, "Touch the line to see a value.");
  let at = points.length - 1;
  const moveCursor = (index) => {
    at = Math.max(0, Math.min(points.length - 1, index));
    const [time, value, , , [rounded]] = points[at];
    cursor.replaceChildren(svgEl("path", { d: `M${x(time)} 0V${height}` }), svgEl("circle", { cx: x(time), cy: y(value), r: 5 }));
    const text = `${isWeek ? `${formatDay(time)} ` : ""}${formatTime(time)}: ${withMinus(rounded)} ${unit}`;
    svg.setAttribute("aria-valuenow", at);
    svg.setAttribute("aria-valuetext", text);
    return text;
  };
  // Screen readers start at the newest point.
  moveCursor(at);
  cursor.replaceChildren();
  const onPointer = (event) => {
    const box = svg.getBoundingClientRect();
    const offset = ((event.clientX - box.left) / box.width) * outer - 38;
    const time = points[0][0].getTime() + (offset / width) * (points[points.length - 1][0] - points[0][0]);
    readout.textContent = moveCursor(points.filter(([at]) => at <= time).length - 1);
  };
  svg.addEventListener("pointermove", onPointer);
  svg.addEventListener("pointerdown", onPointer);
  svg.addEventListener("keydown", (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step) return;
    event.preventDefault();
    readout.textContent = moveCursor(at + step);
  });
  return el("figure", {}, svg, readout);
}
