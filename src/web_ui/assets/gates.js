// Describes rules, limits and their gates in sentences. A gate is a condition of a rule or a limit.

import { isOpening } from "./classes.js";
import { bidi, joinNodes } from "./dom.js";
import { capitalize, withMinus } from "./format.js";
import { deviceName, model } from "./state.js";

/** @import { Bound, Gate, RuleFields, StateGate, TimeGate, ValueGate } from "./rules.js" */
/** @import { StoredRule } from "./rules.js" */

const IF_UNKNOWN_SENTENCES = new Map([
  ["on", " Also on while that is unknown."],
  ["hold", " Unchanged while that is unknown."],
]);

/**
 * Returns the words for the states on and off of an input or an output.
 * @param {string} id
 */
export function stateWords(id) {
  const device = model.devices.get(id);
  return device && isOpening(device) ? ["open", "closed"] : ["on", "off"];
}

/**
 * @param {string} value
 * @param {string} sensorId
 */
export function withUnit(value, sensorId) {
  // A condition that remembers its unit has it in its numbers.
  const hasOwnUnit = /\d \S/.test(value);
  const unit = hasOwnUnit ? "" : (model.devices.get(sensorId)?.unit ?? "");
  return `${withMinus(value)} ${unit}`.trim();
}

/**
 * Turns `1h30m` into `1 h 30 min`.
 * @param {string} time
 */
function describeDuration(time) {
  return time.replace(/[a-z]+/g, (unit) => ` ${unit === "m" ? "min" : unit} `).trim();
}

/**
 * Turns `sunset-30m` into `30 min before sunset`.
 * @param {string} time
 */
function describeTime(time) {
  const [event, offset] = time.split(/[+-]/);
  if (!offset) return time;

  return `${describeDuration(offset)} ${time.includes("-") ? "before" : "after"} ${event}`;
}

/** @param {TimeGate} gate */
function describeWindow({ from, to, days }) {
  const times = `${describeTime(from)} to ${describeTime(to)}`;
  const dayNames = days.replace(/[a-z]+/g, capitalize).replaceAll("-", "–").replaceAll(",", ", ");
  return days ? `${times} (${dayNames})` : times;
}

/**
 * Names a device, with its room if another device has the same name.
 * @param {string} id
 */
function uniqueName(id) {
  const device = model.devices.get(id);
  for (const other of model.devices.values()) {
    if (other !== device && other.name === device?.name) return `${device.name} (${device.room})`;
  }
  return deviceName(id);
}

/**
 * @param {Bound} bound
 * @param {string} sensorId The device that is compared with the bound.
 */
function describeBound({ device, number }, sensorId) {
  if (!device) return withUnit(number, sensorId);
  if (!number) return uniqueName(device);

  const offset = number.startsWith("-") ? `− ${number.slice(1)}` : `+ ${number}`;
  return bidi`${uniqueName(device)} ${withUnit(offset, sensorId)}`;
}

/**
 * Returns `closed`, or `below 20 °C (until 21 °C)`.
 * @param {StateGate | ValueGate} gate
 */
function describeTest(gate) {
  if (gate.kind === "state") return stateWords(gate.device)[gate.isOn ? 0 : 1];

  const { device, isBelow, start, end } = gate;
  const until = end && bidi` (until ${describeBound(end, device)})`;
  return bidi`${isBelow ? "below" : "above"} ${describeBound(start, device)}${until}`;
}

/**
 * Describes a condition as a phrase that follows "while".
 * @param {Gate} gate
 */
export function describeGate(gate) {
  if (gate.kind === "time") return `the time is ${describeWindow(gate)}`;

  const name = uniqueName(gate.device);
  const test = describeTest(gate);
  if (!gate.timer) return bidi`${name} is ${test}`;

  const time = describeDuration(gate.timer.duration);
  if (gate.timer.kind === "for") return bidi`${name} has been ${test} for ${time}`;
  return bidi`${name} was ${test} within the last ${time}`;
}

/**
 * Describes a threshold, a schedule, a wire or a button without its conditions.
 * @param {RuleFields} fields
 */
function describeBase({ form, base, action, gesture, minOn, minOff }) {
  const [input] = base;
  if (form === "button" && input.kind === "state") {
    const effect = action === "toggle" ? "Toggles" : `Switches to ${action}`;
    const event = input.isOn ? gesture : "release";
    return bidi`${effect} at each ${event} of ${uniqueName(input.device)}`;
  }

  return [
    "On while ",
    joinNodes(base.map(describeGate), " or "),
    minOn && `, on for at least ${describeDuration(minOn)}`,
    minOff && `, off for at least ${describeDuration(minOff)}`,
  ];
}

/** @param {RuleFields} fields */
function describeRule(fields) {
  const conditions = joinNodes(fields.conditions.map(describeGate), " and ");
  const end = [".", IF_UNKNOWN_SENTENCES.get(fields.ifUnknown ?? "")];

  if (fields.form === "limit") return ["May be on only while ", conditions, end];
  if (fields.form === "rule") return [capitalize(fields.level), " while ", conditions, end];
  return [describeBase(fields), conditions.length && [", but only while ", conditions], end];
}

/** @param {StoredRule} rule */
export function ruleSentence({ fields, value }) {
  return fields ? describeRule(fields) : bidi`Invalid: “${value}”`;
}
