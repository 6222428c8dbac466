// The fields of one condition in the rule editor. The server checks what the user enters.

import { el, mutedLine } from "./dom.js";
import { byText } from "./format.js";
import { fieldRow, selectField, textField } from "./forms.js";
import { stateWords } from "./gates.js";
import { allDevices, model } from "./state.js";

/** @import { Choice, Editor } from "./forms.js" */
/** @import { Device } from "./priorities.js" */
/** @import { Bound, Gate, StateGate, TimeGate, Timer, ValueGate } from "./rules.js" */

/** The subject of a time window. No device has this ID, because it has no slash. */
const TIME = "time";

const TIME_SUGGESTIONS = ["sunrise", "sunrise+30m", "sunset", "sunset-30m"];
const DAY_SUGGESTIONS = ["daily", "mon-fri", "sat-sun"];

/** @type {Bound} */
const EMPTY_BOUND = { device: "", number: "" };

/** @type {TimeGate} */
const NEW_WINDOW = { kind: "time", from: "", to: "", days: "" };

/** @param {string} id */
export function deviceLabel(id) {
  const device = model.devices.get(id);
  return device ? `${device.name}, ${device.room}` : id;
}

/**
 * @param {(device: Device) => boolean} isOffered
 * @returns {Choice[]}
 */
function deviceChoices(isOffered) {
  const ids = allDevices().filter(isOffered).map(({ id }) => id);
  return ids.sort(byText(deviceLabel)).map((id) => [id, deviceLabel(id)]);
}

/**
 * Calls `update` now, and after each change within the element.
 * @param {HTMLElement} element
 * @param {() => void} update
 */
export function keepUpdated(element, update) {
  element.addEventListener("change", update);
  update();
}

/**
 * @param {Timer | undefined} timer
 * @returns {Editor<Timer | undefined>}
 */
function timerEditor(timer) {
  /** @type {Choice[]} */
  const kinds = [["", "now"], ["for", "for at least"], ["within", "within the last"]];
  const kind = selectField("When", timer?.kind ?? "", kinds);
  const hints = { placeholder: "30s, 5m or 2h", required: true };
  const duration = textField("Duration", timer?.duration ?? "", hints);
  keepUpdated(kind.element, () => duration.show(kind.read() !== ""));

  return {
    element: fieldRow(kind, duration),
    read: () => (kind.read() ? { kind: kind.read(), duration: duration.read() } : undefined),
  };
}

/**
 * The number is a text field, because the numeric keyboard of iOS has no minus sign.
 * @param {Bound} bound
 * @param {object} options
 * @param {[device: string, value: string, offset: string]} options.labels
 * @param {string} options.sensorId The device that is compared with the bound.
 * @param {boolean} [options.isOptional]
 * @returns {Editor<Bound>}
 */
function boundEditor(bound, { labels, sensorId, isOptional }) {
  const [deviceText, valueText, offsetText] = labels;
  const sensors = deviceChoices(({ id, kind }) => kind === "sensor" && id !== sensorId);
  const device = selectField(deviceText, bound.device, [["", "a number"], ...sensors]);

  const unit = model.devices.get(sensorId)?.unit;
  const number = textField(valueText, bound.number);
  keepUpdated(device.element, () => {
    const text = device.read() ? offsetText : valueText;
    number.label.textContent = unit ? `${text} (${unit})` : text;
    number.input.required = !isOptional && !device.read();
    number.input.setAttribute("placeholder", number.input.required ? "" : "optional");
  });

  // The value 20 must not become an offset of 20.
  device.input.addEventListener("change", () => {
    number.input.value = Boolean(device.read()) === Boolean(bound.device) ? bound.number : "";
  });

  return {
    element: fieldRow(device, number),
    read: () => ({ device: device.read(), number: number.read() }),
  };
}

/**
 * @param {ValueGate} gate
 * @returns {Editor<Gate>}
 */
function valueEditor(gate) {
  /** @type {Choice[]} */
  const sides = [["below", "below"], ["above", "above"]];
  const side = selectField("Is", gate.isBelow ? "below" : "above", sides);
  const start = boundEditor(gate.start, {
    labels: ["Compared with", "Value", "Offset"],
    sensorId: gate.device,
  });
  const end = boundEditor(gate.end ?? EMPTY_BOUND, {
    labels: ["Until it reaches", "End value", "End offset"],
    sensorId: gate.device,
    isOptional: true,
  });
  const timer = timerEditor(gate.timer);
  const hint = mutedLine(
    "The condition stays true until its end, so that the output switches less often.",
    " A comparison with a set point needs no end.",
  );

  return {
    element: el("div", {}, side.element, start.element, end.element, hint, timer.element),
    read: () => ({
      ...gate,
      isBelow: side.read() === "below",
      start: start.read(),
      end: end.read().device || end.read().number ? end.read() : null,
      timer: timer.read(),
    }),
  };
}

/**
 * @param {StateGate} gate
 * @param {{ hasTimer: boolean }} options
 * @returns {Editor<Gate>}
 */
export function stateEditor(gate, { hasTimer }) {
  const [on, off] = stateWords(gate.device);
  const state = selectField("Is", gate.isOn ? "on" : "off", [["on", on], ["off", off]]);
  const timer = timerEditor(gate.timer);
  timer.element.hidden = !hasTimer;

  return {
    element: el("div", {}, state.element, timer.element),
    read: () => ({ ...gate, isOn: state.read() === "on", timer: timer.read() }),
  };
}

/**
 * @param {TimeGate} gate
 * @returns {Editor<Gate>}
 */
function timeEditor(gate) {
  const from = textField("From", gate.from, { required: true }, TIME_SUGGESTIONS);
  const to = textField("To", gate.to, { required: true }, TIME_SUGGESTIONS);
  const days = textField("Days", gate.days, { placeholder: "daily" }, DAY_SUGGESTIONS);
  const hint =
    "Enter times such as 18:00, sunrise or sunset-30m, in the board’s time zone, " +
    "and days such as mon-fri.";

  return {
    element: el("div", {}, fieldRow(from, to), days.element, mutedLine(hint)),
    read: () => ({ kind: "time", from: from.read(), to: to.read(), days: days.read() }),
  };
}

/**
 * Edits a condition without changing its device.
 * @param {Gate} gate
 * @returns {Editor<Gate>}
 */
function testEditor(gate) {
  if (gate.kind === "time") return timeEditor(gate);
  if (gate.kind === "value") return valueEditor(gate);
  return stateEditor(gate, { hasTimer: true });
}

/**
 * Returns the condition for a newly chosen subject, with the entries that still apply.
 * @param {Gate} previous
 * @param {string} subject
 * @returns {Gate}
 */
function withSubject(previous, subject) {
  if (subject === TIME) return NEW_WINDOW;

  const kind = model.devices.get(subject)?.kind === "sensor" ? "value" : "state";
  if (previous.kind === kind) return { ...previous, device: subject };
  if (kind === "state") return { kind, device: subject, isOn: true };
  return { kind, device: subject, isBelow: true, start: EMPTY_BOUND, end: null };
}

/**
 * Edits a condition. Its subject, a device or the time, decides which other fields it has.
 * @param {Device} output
 * @param {Gate} gate
 * @returns {Editor<Gate>}
 */
export function gateEditor(output, gate) {
  const subject = selectField("Device or time", gate.kind === "time" ? TIME : gate.device, [
    ["", "Choose…"],
    [TIME, "Time of day"],
    ...deviceChoices(({ id }) => id !== output.id),
  ]);
  subject.input.required = true;

  let test = testEditor(gate);
  const details = el("div", { hidden: !subject.read() }, test.element);
  subject.input.addEventListener("change", () => {
    test = testEditor(withSubject(test.read(), subject.read()));
    details.replaceChildren(test.element);
    details.hidden = !subject.read();
  });

  return { element: el("div", {}, subject.element, details), read: () => test.read() };
}
