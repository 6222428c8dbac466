// Finds the readings that explain a device: the cause of an alarm, and the values that rules
// compare with a set point.

import { bidi, joinNodes } from "./dom.js";
import { withMinus } from "./format.js";
import { isSetPoint } from "./number.js";
import { devicesIn } from "./rules.js";
import { allDevices, isOutdated, stateLabel } from "./state.js";

/** @import { Device } from "./priorities.js" */
/** @import { Gate, StoredRule } from "./rules.js" */

/** More readings would not fit below a name. */
const READINGS_MAX = 3;

/**
 * Returns the conditions of a rule that is running. A limit or a button has none.
 * @param {StoredRule} rule
 * @returns {Gate[]}
 */
function activeGates({ fields }) {
  if (!fields || fields.isPaused || ["limit", "button"].includes(fields.form)) return [];
  return [...fields.base, ...fields.conditions];
}

/**
 * Tells whether a plain command overrides the output's rules for an hour at most.
 * @param {Device} output
 */
export function hasValueRule({ storedRules }) {
  const rules = storedRules.filter(({ fields }) => fields?.form !== "schedule");
  return rules.flatMap(activeGates).some(({ kind }) => kind === "value");
}

/** @param {Device} device */
function describeValue(device) {
  if (!device.isKnown || isOutdated(device)) return "unknown";
  if (device.kind !== "sensor") return stateLabel(device).toLowerCase();
  return `${withMinus(device.rounded)} ${device.unit}`.trim().replace(" ", "\u00a0");
}

/** @param {Device[]} devices */
function describeValues(devices) {
  const shown = devices.slice(0, READINGS_MAX);
  const readings = shown.map((device) => bidi`${device.name}: ${describeValue(device)}`);
  return joinNodes(readings, ", ");
}

/**
 * Returns `Freezer: −5 °C` for an alarm that its rules want on, and otherwise nothing.
 * @param {Device} device
 */
export function describeAlarmCause({ alert, storedRules, progress = {} }) {
  if (!alert) return [];

  const raised = storedRules.filter(({ source }) => progress[source]?.wants === "on");
  return describeValues(devicesIn(raised.flatMap(activeGates)));
}

/**
 * Returns `Now 19.5 °C`, or each value with its name if rules compare several with the set point.
 * @param {Device} setPoint
 */
export function describeMeasured(setPoint) {
  const gates = allDevices().flatMap(({ storedRules }) => storedRules.flatMap(activeGates));
  const comparisons = gates.filter((gate) => devicesIn([gate]).includes(setPoint));
  const measured = devicesIn(comparisons).filter((device) => !isSetPoint(device));

  if (measured.length === 1) return bidi`Now ${describeValue(measured[0])}`;
  return describeValues(measured);
}
