// Renders one device as a tile, a row or a dialog's control, and sends its commands.

import { bidi, el, errorLine, errorText, icon, isolate, joinNodes, plainText, setAttr } from "./dom.js";
import { capitalize, formatTimestamp, withMinus } from "./format.js";
import { hasSparkline, sparkline } from "./history.js";
import { describeHold } from "./priorities.js";
import { deviceProblems } from "./problems.js";
import { describeAlarmCause } from "./readings.js";
import { canWriteDevice, postCommand } from "./server.js";
import { describeCause, isAlerting, isOffline, isOutdated, model, stateLabel, usesPower } from "./state.js";

/** A board reports a new level shortly after it confirms the command. The slider keeps its position for this long. */
const REPORT_DELAY_MS = 1000;

/** The latest command and the latest error of each device, by device ID. */
const latestCommands = new Map();
const commandErrors = new Map();

/** A command is complete when the device has no pending level. That event can arrive after the response. */
function isBusy({ id, wanted }) {
  const command = latestCommands.get(id);
  return Boolean(command) && (!command.hasResponse || Boolean(wanted));
}

let notifyCommandChange = () => {};

/** Registers the function to call when a command starts or ends. */
export function onCommandChange(listener) {
  notifyCommandChange = listener;
}

/** Whether the device has a command that its board has not received yet. */
const isQueued = ({ wanted }) => wanted?.waits;

/** The line below a device's name: its state, when it last changed, and why. */
function deviceStatus(device) {
  const { wanted, reason, since, board, isKnown } = device;
  const label = stateLabel(device);
  const at = since && formatTimestamp(since);
  const labelSince = at ? `${label} since ${at}` : label;
  if (device.hasFailed) return [isKnown ? `${label}. Failed` : `Failed${at ? ` at ${at}` : ""}`, bidi`: ${reason}`];
  if (isQueued(device) && isOutdated(device)) return [isKnown && `${labelSince}. `, bidi`Switches to ${wanted.level} when ${board} is back online`];
  if (wanted && !isBusy(device)) return bidi`${label}. Waiting to switch to ${wanted.level}: ${wanted.why}`;
  if (isOutdated(device) && device.kind === "sensor") return `Last known${at ? ` ${at}` : ""}`;
  if (isOutdated(device)) return isKnown ? `Last known: ${labelSince}` : bidi`Unknown: ${board} ${isOffline(board) ? "is offline" : "has not reported"}`;
  if (reason) return bidi`${label}. ${capitalize(reason)}`;
  if (device.throttled) return `${label}. Throttled: it changes too often`;
  const change = joinNodes([labelSince, describeCause(device.cause, board)], ", ");
  return joinNodes([change, describeHold(device)], ". ");
}

/** The value of `data-appearance`, which selects the device's colours. */
export function appearance(device) {
  if (device.hasFailed) return "failed";
  if (isOutdated(device)) return "outdated";
  if (isAlerting(device)) return "alert";
  return device.isOn && usesPower(device) ? "on" : "off";
}

const isSimulated = ({ board, line }) => model.lines.get(board)?.used.includes(line);

/** Everything that a device's element depends on, for `elementCache`. */
export function renderInputs(device) {
  return [device, isOutdated(device), isOffline(device.board), isBusy(device), commandErrors.get(device.id), isSimulated(device), canSwitch(device), hasSparkline(device), device.alert && plainText(describeAlarmCause(device)), new Date().toDateString()];
}

/** Whether this browser has the permission to command the device. */
export const maySwitch = (device) => device.isSwitchable || canWriteDevice(device.id, "set");

/** Without a quorum, only this board's devices can be switched. */
export const canSwitch = (device) => maySwitch(device) && !model.disconnectedAt && (!isOutdated(device) || model.cluster.hasLeader);

/** Sends a command. If the device's board is offline, the command is queued and can be cancelled. */
export async function sendCommand(device, value) {
  if (isBusy(device)) return;
  const command = { hasResponse: false };
  latestCommands.set(device.id, command);
  commandErrors.delete(device.id);
  notifyCommandChange();
  const request = { board: device.board, name: device.key, value, when: isOutdated(device) ? "back" : "now" };
  const response = await postCommand(request).catch((error) => ({ error: error.message }));
  if (response.error) commandErrors.set(device.id, response.error.replace(`${device.id}: `, ""));
  command.hasResponse = true;
  notifyCommandChange();
  setTimeout(() => {
    if (latestCommands.get(device.id) === command) latestCommands.delete(device.id);
    notifyCommandChange();
  }, response.error || request.when === "back" ? 0 : REPORT_DELAY_MS);
}

const accessibleName = ({ name, room }) => `${name}, ${room}`;

function commandButton(device, text, value, label) {
  const attributes = { class: "action", "data-id": device.id, disabled: !canSwitch(device), "aria-label": `${label || text}: ${accessibleName(device)}` };
  return el("button", { ...attributes, onclick: () => sendCommand(device, value) }, text);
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
  const onclick = () => sendCommand(device, device.isOn ? "off" : "on");
  return el("button", { ...attributes, "aria-busy": isBusy(device) && "true", disabled: !canSwitch(device), onclick }, picture, el("span", { class: "rocker" }));
}

function levelSlider(device) {
  if (!device.dims || device.momentary || !device.isKnown || isOutdated(device) || device.wanted) return null;
  const updateFill = () => input.style.setProperty("--level", input.value / 100);
  const oninput = () => {
    // Prevents a report from replacing the slider while the user drags it.
    setAttr(input, "data-held", true);
    updateFill();
  };
  const onchange = async () => {
    await sendCommand(device, input.value === "0" ? "off" : `${input.value}%`);
    setTimeout(() => {
      setAttr(input, "data-held", false);
      notifyCommandChange();
    }, REPORT_DELAY_MS);
  };
  const attributes = { type: "range", min: "0", max: "100", step: "5", value: device.level, "data-id": `${device.id} level` };
  const input = el("input", { ...attributes, "aria-label": `Level: ${accessibleName(device)}`, disabled: !canSwitch(device), oninput, onchange });
  updateFill();
  return input;
}

const commandError = ({ id }) => commandErrors.has(id) && errorLine(errorText({ message: commandErrors.get(id) }));

/** The device's name, as a button that calls `openDetails`. */
function detailsButton(device, openDetails, ...children) {
  const attributes = { class: "caption", "aria-haspopup": "dialog", "data-id": `${device.id} details`, onclick: () => openDetails(device) };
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
  return el("li", { class: "tile", "data-appearance": appearance(device) }, top, detailsButton(device, openDetails, statusSpan(device)), levelSlider(device), commandError(device));
}

export function deviceRow(device, openDetails) {
  if (device.kind === "sensor" && device.isKnown) {
    const value = el("span", { class: "number" }, isolate(withMinus(device.rounded)), el("small", {}, bidi` ${device.unit}`));
    const trend = isOutdated(device) || device.throttled ? statusSpan(device) : sparkline(device);
    return el("li", { class: "row sensor", "data-appearance": appearance(device) }, detailsButton(device, openDetails, trend, value));
  }
  return el("li", { class: "row", "data-appearance": appearance(device) }, detailsButton(device, openDetails, statusSpan(device)), deviceControl(device, "switch"), levelSlider(device), commandError(device));
}

/** The state and the controls in a device's dialog. */
export function devicePanel(device) {
  return el("div", { class: "panel", "data-appearance": appearance(device) }, el("p", {}, deviceStatus(device), causeSpan(device)), deviceControl(device, "switch"), levelSlider(device), commandError(device));
}
