// The words for an input's two states, by its `class` setting.

/** @import { Device } from "./priorities.js" */

const OPENING_CLASSES = ["door", "garage_door", "window", "opening"];

const LABELS_BY_CLASS = new Map([
  ["motion", ["Motion", "No motion"]],
  ["occupancy", ["Occupied", "Unoccupied"]],
  ["presence", ["Present", "Absent"]],
  ["moisture", ["Wet", "Dry"]],
  ["smoke", ["Smoke", "No smoke"]],
  ["gas", ["Gas", "No gas"]],
  ["power", ["Power", "No power"]],
  ["running", ["Running", "Stopped"]],
  ["problem", ["Problem", "OK"]],
  ["tamper", ["Tampering", "No tampering"]],
  ["vibration", ["Vibration", "No vibration"]],
  ["light", ["Light", "Dark"]],
]);

/**
 * Tells whether a device is the contact of a door, a window or another opening.
 * @param {Device} device
 */
export function isOpening(device) {
  const hasClass = OPENING_CLASSES.includes(device.class ?? "");
  return device.kind === "input" && (hasClass || device.picture === "door");
}

/**
 * Returns the labels for on and off, if the device's class has its own.
 * @param {Device} device
 * @returns {string[] | undefined}
 */
export function classLabels(device) {
  // An output of the class `light` is a lamp, not a light sensor.
  if (device.kind !== "input") return undefined;

  return isOpening(device) ? ["Open", "Closed"] : LABELS_BY_CLASS.get(device.class ?? "");
}
