// Renders one device as a tile, a row or a dialog's control.

import { commandError, isBusy, isSwitchingOn, pendingValue, sendCommand, toNumber } from "./commands.js";
import { bidi, el, errorLine, errorText, icon, isolate, joinNodes, plainText, serverText } from "./dom.js";
import { capitalize, formatTimestamp, withMinus } from "./format.js";
import { sparkline, sparklineVersion } from "./history.js";
import { describeHold } from "./priorities.js";
import { deviceProblems } from "./problems.js";
import { describeAlarmCause } from "./readings.js";
import { canWriteDevice } from "./server.js";
import { describeCause, isAlerting, isOffline, isOutdated, lastKnown, model, stateLabel, usesPower } from "./state.js";

/** A board's reason may quote a setting or a command in backticks. */
const reasonText = (reason) => el("bdi", {}, serverText(reason));

/** Whether the device has a command that its board has not received yet. */
const isQueued = ({ wanted }) => wanted?.waits;

/** The line below a device's name: its state, when it last changed, and why. */
function deviceStatus(device) {
  const { wanted, reason, since, board, isKnown } = device;
  const label = stateLabel(device);
  const at = since && formatTimestamp(since);
  const labelSince = at ? `${label} since ${at}` : label;
  if (device.hasFailed) return [isOutdated(device) && "Last known: ", isKnown ? `${label}. Failed` : `Failed${at ? ` at ${at}` : ""}`, bidi`: ${reasonText(reason)}`];
  if (isQueued(device) && isOutdated(device)) return lastKnown([isKnown && `${labelSince}. `, bidi`Switches to ${wanted.level} when ${board} is back online`]);
  if (wanted && !isBusy(device) && !isOutdated(device)) return bidi`${label}. Waiting to switch to ${wanted.level}: ${reasonText(wanted.why)}`;
  if (isOutdated(device) && device.kind === "sensor") return `Last known${at ? ` ${at}` : ""}`;
  if (isOutdated(device)) return isKnown ? `Last known: ${labelSince}` : bidi`Unknown: ${board} ${isOffline(board) ? "is offline" : "has not reported"}`;
  if (reason) return bidi`${label}. ${reasonText(capitalize(reason))}`;
  if (device.throttled) return `${label}. Throttled: it changes too often`;
  const change = joinNodes([labelSince, describeCause(device.cause, board)], ", ");
  return joinNodes([change, describeHold(device)], ". ");
}

/** The value of `data-appearance`, which selects the device's colours. */
export function appearance(device) {
  if (isOutdated(device)) return "outdated";
  if (device.hasFailed) return "failed";
  if (isAlerting(device)) return "alert";
  return device.isOn && usesPower(device) ? "on" : "off";
}

const isSimulated = ({ board, line }) => model.lines.get(board)?.used.includes(line);

/** Everything that a device's element depends on, for `elementCache`. */
export function renderInputs(device) {
  const command = [isBusy(device), pendingValue(device), commandError(device)];
  const text = plainText(deviceStatus(device), describeAlarmCause(device));
  return [device, isOutdated(device), command, text, isSimulated(device), maySwitch(device), canSwitch(device), sparklineVersion(device)];
}

/** Whether this browser has the permission to command the device. */
export const maySwitch = (device) => device.isSwitchable || canWriteDevice(device.id, "set");

/** Without a quorum, only this board's devices can be switched. */
export const canSwitch = (device) => maySwitch(device) && !model.outdatedSince && (!isOutdated(device) || model.cluster.hasLeader);

/** If the device's board is offline, the command is queued and can be cancelled. */
const sendOrQueue = (device, value) => sendCommand(device, value, isOutdated(device) ? "back" : "now");

/** Says what a form about this device should warn about. */
export function deviceNotice(id) {
  const device = model.devices.get(id);
  if (!device) return "This device no longer exists.";
  return isOutdated(device) && bidi`${device.board} ${isOffline(device.board) ? "is offline" : "has not reported"}, so the device’s state is unknown.`;
}

const accessibleName = ({ name, room }) => `${name}, ${room}`;

function commandButton(device, text, value, label) {
  const attributes = { class: "action", "data-id": device.id, disabled: !canSwitch(device), "aria-label": `${label || text}: ${accessibleName(device)}` };
  return el("button", { ...attributes, onclick: () => sendOrQueue(device, value) }, text);
}

/** A switch, or the buttons that replace it in the device's current state. */
function deviceControl(device, className, picture) {
  if (device.kind === "sensor") return null;
  if (device.kind === "input") return isSimulated(device) && !isOutdated(device) && canWriteDevice(device.id, "press") ? commandButton(device, "Press", "press") : null;
  if (isQueued(device) && !isBusy(device)) return commandButton(device, "Cancel", "cancel", `Cancel ${device.wanted.level}`);
  if (device.momentary) return isOutdated(device) ? null : commandButton(device, "Pulse", "pulse");
  // Unlike `off keep`, a plain `off` leaves the alarm armed.
  if (isAlerting(device)) return commandButton(device, "Acknowledge", "off");
  if (device.hasFailed || !device.isKnown) {
    if (device.wanted) return commandButton(device, "Retry", device.wanted.level);
    return el("span", { class: "buttons" }, commandButton(device, "Off", "off"), commandButton(device, "On", "on"));
  }
  const attributes = { class: className, role: "switch", "data-id": device.id, "aria-label": accessibleName(device), "aria-checked": String(device.isOn) };
  // A second tap takes back an "on" that the switch may not show yet. An impatient second tap must not take back an "off".
  const onclick = () => sendOrQueue(device, device.isOn || isSwitchingOn(device) ? "off" : "on");
  return el("button", { ...attributes, "aria-busy": isBusy(device) && "true", disabled: !canSwitch(device), onclick }, picture, el("span", { class: "rocker" }));
}

function levelSlider(device) {
  if (!device.dims || device.momentary || !device.isKnown || isOutdated(device) || (device.wanted && !isBusy(device))) return null;
  const updateFill = () => input.style.setProperty("--level", input.value / 100);
  const pending = pendingValue(device);
  const value = pending ? toNumber(pending) : device.level;
  // A finger that lands on the slider moves it, even if the browser then finds that the finger is scrolling.
  let isScrolling = false;
  const revert = () => {
    isScrolling = true;
    input.value = value;
    updateFill();
  };
  const start = () => (isScrolling = false);
  const onchange = () => (isScrolling ? revert() : sendCommand(device, input.value === "0" ? "off" : `${input.value}%`));
  const attributes = { type: "range", min: "0", max: "100", step: "5", value, "data-id": `${device.id} level`, "aria-label": `Level: ${accessibleName(device)}` };
  const input = el("input", { ...attributes, disabled: !canSwitch(device), oninput: updateFill, onchange, onpointerdown: start, onkeydown: start, onpointercancel: revert });
  updateFill();
  return input;
}

const commandErrorLine = (device) => commandError(device) && errorLine(errorText({ message: commandError(device) }));

/** The device's name, as a button that calls `openDetails`. */
function detailsButton(device, openDetails, ...children) {
  const attributes = { class: "caption", "aria-haspopup": "dialog", "data-id": `${device.id} details`, onclick: () => openDetails(device.id) };
  return el("button", attributes, el("span", { class: "name", dir: "auto" }, device.name), children);
}

function causeSpan(device) {
  const cause = describeAlarmCause(device);
  return cause.length && el("span", { class: "subtitle cause" }, cause);
}

const problemSpans = (device) => deviceProblems(device).map((title) => el("span", { class: "subtitle problem" }, icon("warning"), title));

const statusSpan = (device) => [problemSpans(device), causeSpan(device), el("span", { class: "subtitle" }, deviceStatus(device))];

/** A favourite. The upper half is the switch, and the lower half opens the details. */
export function deviceTile(device, openDetails) {
  const picture = icon(device.picture);
  const control = deviceControl(device, "top", picture);
  const top = control?.matches(".top") ? control : el("div", { class: "top" }, picture, control);
  return el("li", { class: "tile", "data-appearance": appearance(device) }, top, detailsButton(device, openDetails, statusSpan(device)), levelSlider(device), commandErrorLine(device));
}

export function deviceRow(device, openDetails) {
  if (device.kind === "sensor" && device.isKnown) {
    const value = el("span", { class: "number" }, isolate(withMinus(device.rounded)), el("small", {}, bidi` ${device.unit}`));
    const trend = isOutdated(device) || device.throttled ? statusSpan(device) : sparkline(device);
    return el("li", { class: "row sensor", "data-appearance": appearance(device) }, detailsButton(device, openDetails, trend, value));
  }
  return el("li", { class: "row", "data-appearance": appearance(device) }, detailsButton(device, openDetails, statusSpan(device)), deviceControl(device, "switch"), levelSlider(device), commandErrorLine(device));
}

/** The state and the controls in a device's dialog. */
export function devicePanel(device) {
  const isReading = device.kind === "sensor" && device.isKnown && !device.hasFailed;
  const status = isReading ? bidi`${isOutdated(device) ? "Last known:" : "Now"} ${withMinus(device.rounded)} ${device.unit}` : deviceStatus(device);
  return el("div", { class: "panel", "data-appearance": appearance(device) }, el("p", {}, status, causeSpan(device)), deviceControl(device, "switch"), levelSlider(device), commandErrorLine(device));
}
