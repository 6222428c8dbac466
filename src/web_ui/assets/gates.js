// Describes gates: the conditions that follow `while` in a rule or a limit. The result is for
// display only. Edits keep the stored text, so a form that is not recognized here is never lost.

import { isOpening } from "./classes.js";
import { bidi, isolate, joinNodes } from "./dom.js";
import { withMinus } from "./format.js";
import { deviceName, model } from "./state.js";

const LEVEL_GATE = /^(.+\/.+) (on|off)$/i;
const VALUE_GATE = /^(.+\/.+) (below|above) (\S+)(?: until (\S+))?$/i;

/**
 * Describes the state of an input or an output: `Window is closed`.
 * @param {string} id
 * @param {string} level `on` or `off`.
 */
export function describeLevel(id, level) {
  const device = model.devices.get(id);
  if (device && isOpening(device)) {
    return bidi`${device.name} is ${level === "on" ? "open" : "closed"}`;
  }
  return bidi`${deviceName(id)} is ${level}`;
}

/**
 * @param {string} value
 * @param {string} sensorId
 */
export function withUnit(value, sensorId) {
  const unit = model.devices.get(sensorId)?.unit ?? "";
  return `${withMinus(value)} ${unit}`.trim();
}

/**
 * Describes one condition, such as `bath/floor below 28 until 30`.
 * @param {string} text
 */
export function describeGate(text) {
  if (!text.includes("/")) return bidi`the time is ${text}`;

  const levelGate = text.match(LEVEL_GATE);
  if (levelGate) {
    const [, id, level] = levelGate;
    return describeLevel(id, level.toLowerCase());
  }

  const valueGate = text.match(VALUE_GATE);
  if (valueGate) {
    const [, id, side, start, end] = valueGate;
    const comparison = bidi`${deviceName(id)} is ${side} ${withUnit(start, id)}`;
    return [comparison, end && bidi` (until ${withUnit(end, id)})`];
  }

  return isolate(text);
}

/**
 * Describes a rule's conditions as the end of a sentence.
 * @param {string} text The end of the rule's value, from its first ` while `. It may be empty.
 */
export function describeRuleGates(text) {
  const gates = text.split(/ while /i).filter(Boolean);
  if (gates.length === 0) return null;

  return [", but only while ", joinNodes(gates.map(describeGate), " and ")];
}
