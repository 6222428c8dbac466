// One device: its switch or slider, the line that says since when and why, and its place on a tile or in a row.

import { icon, make, sentence, there } from "./dom.js";
import { cause, house, isOld, stateWord, usesPower } from "./house.js";
import { hasDay, sparkline } from "./past.js";
import { hello, post } from "./server.js";
import { capital, when } from "./words.js";

/** A board that has just obeyed reports it a moment later. Until then, the slider stays where it was let go. */
const HELD_MS = 1000;

/** The newest commands, and why the last ones have failed. By the ids of their devices. */
const asked = new Map();
const refusals = new Map();

/** A command is over once the device has nothing left to do. That is heard a moment after the answer. */
function isBusy({ id, wanted }) {
  const command = asked.get(id);
  return Boolean(command) && (!command.isAnswered || Boolean(wanted));
}

let changed = () => {};

/** `redraw` is called when a command begins or ends. */
export function onChange(redraw) {
  changed = redraw;
}

/** A command that its board has not seen waits for it. */
const waits = ({ wanted }) => Boolean(wanted && wanted.waits);

/** The line below a name: since when it is so, and why. */
function sinceLine(device) {
  const { wanted, reason, since, board, isKnown } = device;
  const word = stateWord(device);
  const at = since && when(since);
  if (device.health === "failed") return `${isKnown ? `${word}. Failed` : `Failed${at ? ` at ${at}` : ""}`}: ${reason}`;
  if (waits(device) && isOld(device)) return `${isKnown ? `${word}${at ? ` since ${at}` : ""}. ` : ""}Goes ${wanted.level} when ${board} is back`;
  if (wanted && !isBusy(device)) return `${word}. Goes ${wanted.level}: ${wanted.why}`;
  if (isOld(device) && device.kind === "sensor") return `Last known${at ? ` ${at}` : ""}`;
  if (isOld(device)) return isKnown ? `Last known: ${word.toLowerCase()}${at ? ` since ${at}` : ""}` : `Not known: ${board} is off`;
  if (reason) return capital(reason);
  if (device.throttled) return `${word}. Throttled: it changes too often`;
  return there([at ? `${word} since ${at}` : word, cause(device.by, board)]).join(", ");
}

/** `on`: lit. `then`: from before. */
export function lookOf(device) {
  if (device.health === "failed") return "failed";
  if (isOld(device)) return "then";
  return device.isOn && usesPower(device) ? "on" : "off";
}

/** All that an element says of a device: if this is the same, it need not be made anew. */
export function said(device) {
  const lines = house.lines.get(device.board);
  const day = new Date().toDateString();
  return [device, isOld(device), isBusy(device), refusals.get(device.id), lines && lines.used.includes(device.line), canSwitch(device), hasDay(device), day];
}

/** Without the majority, only the lamps of this board can be switched. */
const canSwitch = (device) => !hello.limits.readOnly && !house.lostAt && (!isOld(device) || house.cluster.hasLeader);

/** Lets a device do something. While its board is away, the command waits and can be taken back. */
export async function command(device, value) {
  if (isBusy(device)) return;
  const given = { isAnswered: false };
  asked.set(device.id, given);
  refusals.delete(device.id);
  changed();
  const request = { board: device.board, name: device.key, value, when: isOld(device) ? "back" : "now" };
  const answer = await post("device", request).catch((error) => ({ error: error.message }));
  if (answer.error) refusals.set(device.id, answer.error.replace(`${device.id}: `, ""));
  given.isAnswered = true;
  changed();
  setTimeout(() => {
    if (asked.get(device.id) === given) asked.delete(device.id);
    changed();
  }, answer.error || request.when === "back" ? 0 : HELD_MS);
}

const labelOf = ({ name, room }) => `${name}, ${room}`;

function button(device, text, value, label) {
  const attributes = { class: "act", "data-id": device.id, disabled: !canSwitch(device), "aria-label": `${label || text}: ${labelOf(device)}` };
  return make("button", { ...attributes, onclick: () => command(device, value) }, text);
}

/** The control of a device: a switch, or what it needs instead. */
function control(device, className, picture) {
  if (device.kind === "sensor") return null;
  if (device.kind === "input") {
    const lines = house.lines.get(device.board);
    return lines && lines.used.includes(device.line) && !isOld(device) ? button(device, "Press", "press") : null;
  }
  if (waits(device) && !isBusy(device)) return button(device, "Cancel", "cancel", `Cancel ${device.wanted.level}`);
  if (device.momentary) return isOld(device) ? null : button(device, "Pulse", "pulse");
  if (device.health === "failed" || !device.isKnown) {
    if (device.wanted) return button(device, "Try again", device.wanted.level);
    return make("span", { class: "buttons" }, button(device, "Off", "off"), button(device, "On", "on"));
  }
  const attributes = { class: className, role: "switch", "data-id": device.id, "aria-label": labelOf(device), "aria-checked": String(device.isOn) };
  const busy = isBusy(device) && "true";
  const act = () => command(device, device.isOn ? "off" : "on");
  return make("button", { ...attributes, "aria-busy": busy, disabled: !canSwitch(device), onclick: act }, picture, make("span", { class: "rocker" }));
}

function slider(device) {
  if (!device.dims || device.momentary || !device.isKnown || isOld(device) || device.wanted) return null;
  const fill = () => level.style.setProperty("--level", level.value / 100);
  // A report that comes meanwhile does not take it from the finger.
  const hold = () => level.setAttribute("data-held", "");
  const release = () => {
    level.removeAttribute("data-held");
    changed();
  };
  const move = () => {
    hold();
    fill();
  };
  const set = async () => {
    await command(device, level.value === "0" ? "off" : `${level.value}%`);
    setTimeout(release, HELD_MS);
  };
  const level = make("input", {
    type: "range",
    min: "0",
    max: "100",
    step: "5",
    value: device.level,
    "data-id": `${device.id} level`,
    "aria-label": `Level: ${labelOf(device)}`,
    disabled: !canSwitch(device),
    oninput: move,
    onchange: set,
  });
  fill();
  return level;
}

const errorOf = (device) => refusals.has(device.id) && make("p", { class: "error", role: "alert" }, ...sentence(capital(refusals.get(device.id))));

/** `open` shows what else is known of the device. */
function words(device, open, ...parts) {
  const attributes = { class: "words", "aria-haspopup": "dialog", "data-id": `${device.id} words`, onclick: () => open(device) };
  return make("button", attributes, make("span", { class: "name" }, device.name), ...there(parts));
}

const about = (device) => make("span", { class: "since" }, sinceLine(device));

/** A favourite: the upper half switches, the words open what is known of it. */
export function tile(device, open) {
  const picture = icon(device.picture);
  const own = control(device, "top", picture);
  const top = own && own.matches(".top") ? own : make("div", { class: "top" }, picture, own);
  return make("li", { class: "tile", "data-look": lookOf(device) }, ...there([top, words(device, open, about(device)), slider(device), errorOf(device)]));
}

export function row(device, open) {
  const look = lookOf(device);
  if (device.kind === "sensor" && device.isKnown) {
    const value = make("span", { class: "number" }, device.state.replace("-", "−"), make("small", {}, ` ${device.unit}`));
    const side = isOld(device) || device.throttled ? about(device) : sparkline(device);
    return make("li", { class: "row sensor", "data-look": look }, words(device, open, side, value));
  }
  return make("li", { class: "row", "data-look": look }, ...there([words(device, open, about(device)), control(device, "switch"), slider(device), errorOf(device)]));
}

/** The same in a window of its own. */
export function now(device) {
  if (device.kind === "sensor") return null;
  const parts = [make("p", {}, sinceLine(device)), control(device, "switch"), slider(device), errorOf(device)];
  return make("div", { class: "now", "data-look": lookOf(device) }, ...there(parts));
}
