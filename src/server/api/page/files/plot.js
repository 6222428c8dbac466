// A plot that a finger or the arrow keys can read.

import { draw, make } from "./dom.js";
import { clock, dayOf, dayStart, number } from "./words.js";

/** The path of some points, and the functions that place them. */
export function scaled(points, width, height, [low, high]) {
  const [first, last] = [points[0][0], points[points.length - 1][0]];
  const x = (time) => ((time - first) / (last - first || 1)) * width;
  const y = (value) => height - ((value - low) / (high - low || 1)) * height;
  const path = points.map(([time, value], index) => `${index ? "L" : "M"}${x(time).toFixed(1)} ${y(value).toFixed(1)}`).join("");
  return { x, y, path };
}

/** The lowest and the highest value. Points may have a range of their own. */
export const range = (points) => [
  Math.min(...points.map(([, value, low = value]) => low)),
  Math.max(...points.map(([, value, , high = value]) => high)),
];

/** Steps of 1, 2 or 5 that give about four lines. */
function steps(low, high) {
  const rough = (high - low) / 3 || 1;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].find((one) => one * power >= rough) * power;
  const lines = [];
  for (let value = Math.floor(low / step) * step; value < high + step; value += step) lines.push(value);
  return lines;
}

const HOUR_MS = 3600000;

/** Places on the axis below: each day, or every six hours. */
function* times(points, isWeek) {
  const [first, last] = [points[0][0], points[points.length - 1][0]];
  for (let time = dayStart(first); time <= last; time = new Date(time.getTime() + (isWeek ? 24 : 6) * HOUR_MS)) {
    if (time >= first) yield [time, isWeek ? dayOf(time).slice(0, 3) : clock(time)];
  }
}

/** `points`: time and value, and perhaps the lowest and highest around it. */
export function plot(points, unit, isWeek, label, space = Math.min(innerWidth, 620) - 48) {
  // As large as on the screen, so that its words have the size of other words.
  const [width, height] = [space - 48, 190];
  const outer = width + 48;
  const lines = steps(...range(points));
  const { path, x, y } = scaled(points, width, height, [lines[0], lines[lines.length - 1]]);
  const svg = draw("svg", {
    class: "plot",
    viewBox: `-38 -10 ${outer} 232`,
    width: outer,
    role: "slider",
    tabindex: "0",
    "aria-label": label,
    "aria-valuemin": "0",
    "aria-valuemax": String(points.length - 1),
  });
  for (const value of lines) {
    const text = String(Number(value.toFixed(2))).replace("-", "−");
    svg.append(draw("path", { class: "grid", d: `M0 ${y(value)}H${width}` }), draw("text", { x: -8, y: y(value) + 4, "text-anchor": "end" }, text));
  }
  for (const [time, text] of times(points, isWeek)) {
    svg.append(draw("path", { class: "grid", d: `M${x(time)} ${height}v6` }), draw("text", { x: x(time), y: height + 22, "text-anchor": "middle" }, text));
  }
  svg.append(draw("path", { class: "under", d: `${path}V${height}H0z` }), draw("path", { class: "line", d: path }));
  const cursor = draw("g", { class: "cursor" });
  svg.append(cursor);
  const read = make("p", { class: "about", "aria-hidden": "true" }, "Touch the line to read it.");
  let at = points.length - 1;
  const show = (index) => {
    at = Math.max(0, Math.min(points.length - 1, index));
    const [time, value] = points[at];
    cursor.replaceChildren(draw("path", { d: `M${x(time)} 0V${height}` }), draw("circle", { cx: x(time), cy: y(value), r: 5 }));
    const words = `${isWeek ? `${dayOf(time)} ` : ""}${clock(time)}: ${number(value, unit)} ${unit}`;
    svg.setAttribute("aria-valuenow", at);
    svg.setAttribute("aria-valuetext", words);
    return words;
  };
  // The last point is what a screen reader says first.
  show(at);
  cursor.replaceChildren();
  const point = (event) => {
    const box = svg.getBoundingClientRect();
    const place = ((event.clientX - box.left) / box.width) * outer - 38;
    const time = points[0][0].getTime() + (place / width) * (points[points.length - 1][0] - points[0][0]);
    read.textContent = show(points.filter((one) => one[0] <= time).length - 1);
  };
  svg.addEventListener("pointermove", point);
  svg.addEventListener("pointerdown", point);
  svg.addEventListener("keydown", (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step) return;
    event.preventDefault();
    read.textContent = show(at + step);
  });
  return make("figure", {}, svg, read);
}
