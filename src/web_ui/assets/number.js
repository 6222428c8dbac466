// Controls for virtual numbers: a stepper for a set point, and a field that sets a reading.

import { commandError, isBusy, pendingValue, sendCommand, toNumber } from "./commands.js";
import { appearance, canSwitch, maySwitch } from "./device.js";
import { announce, el, errorLine, errorText, icon, isolate } from "./dom.js";
import { setAttr, syncChildren, textInput } from "./dom.js";
import { button } from "./forms.js";
import { describeMeasured } from "./readings.js";
import { ruleInputs } from "./rules.js";
import { isOutdated } from "./state.js";

/** @import { View } from "./output.js" */
/** @import { Device } from "./priorities.js" */

/** Hides the rounding errors of steps such as 0.1. */
const DECIMALS_MAX = 9;

/** @param {Device} device */
export function isSetPoint({ number }) {
  return number !== undefined && number.max_age_ms === undefined;
}

/**
 * Returns the exact value, which is empty if the number is unknown.
 * @param {Device} device
 */
function exactText(device) {
  return pendingValue(device) ?? (device.isKnown ? device.state : "");
}

/** @param {Device} device */
function describeNumber(device) {
  if (isOutdated(device)) return `${device.room}. ${device.isKnown ? "Last known" : "Unknown"}`;
  if (device.isKnown) return device.room;

  // The board's reason suggests a command, but the field is right here.
  return `${device.room}. ${isSetPoint(device) ? "Enter a value" : "No recent value"}`;
}

/** A tile for a virtual number. It is updated in place, so that no event interrupts typing. */
class NumberTile {
  /**
   * @param {Device} device
   * @param {(id: string) => void} [openDetails]
   */
  constructor(device, openDetails) {
    this.device = device;
    this.isTyping = false;

    this.input = this.createInput();
    this.unit = el("span", { class: "unit", dir: "auto" });
    this.lower = button(icon("minus"), () => this.step(-1));
    this.raise = button(icon("plus"), () => this.step(1));
    this.set = button("Set", () => this.submit());
    this.controls = el("fieldset", { class: "stepper" });
    this.controls.append(this.lower, this.input, this.unit, this.raise, this.set);

    this.name = el("span", { class: "name", dir: "auto" });
    this.status = el("span", { class: "subtitle" });
    this.measured = el("span", { class: "measured" });
    const caption = el(openDetails ? "button" : "p", { class: "caption" });
    caption.append(this.name, this.measured, this.status);
    if (openDetails) {
      caption.dataset.id = `${device.id} details`;
      caption.setAttribute("aria-haspopup", "dialog");
      caption.addEventListener("click", () => openDetails(device.id));
    }

    // The focus stays on a step button, so a screen reader would not read the new value.
    this.spoken = el("span", { class: "hidden", role: "status" });
    this.error = errorLine();
    this.element = el("li", { class: "tile virtual-number" });
    this.element.append(caption, this.controls, this.spoken, this.error);
  }

  /** @returns {HTMLInputElement} */
  createInput() {
    return textInput({
      dir: "ltr",
      enterkeyhint: "done",
      oninput: () => {
        this.isTyping = true;
      },
      // The numeric keyboard of iOS has no Enter key.
      onblur: () => this.isTyping && isSetPoint(this.device) && this.submit(),
      onkeydown: (/** @type {KeyboardEvent} */ { key }) => {
        if (key === "Enter") this.submit();
        if (key === "Escape") this.revert();
      },
    });
  }

  /** @param {Device} device */
  update(device) {
    this.device = device;
    const exact = exactText(device);
    const text = exact === device.state ? device.rounded : exact;
    if (!this.isTyping && this.input.value !== text) this.replaceText(text);

    if (toNumber(this.spoken.textContent) !== toNumber(exact)) announce(this.spoken, "");
    announce(this.name, device.name);
    announce(this.unit, device.unit);
    announce(this.measured, isSetPoint(device) && describeMeasured(device));
    announce(this.status, isolate(describeNumber(device)));
    announce(this.error, errorText({ message: commandError(device) }));
    setAttr(this.element, "data-appearance", appearance(device));

    const label = `${device.name}, ${device.room}`;
    setAttr(this.input, "aria-label", device.unit ? `${label} (${device.unit})` : label);
    setAttr(this.lower, "aria-label", `Lower: ${label}`);
    setAttr(this.raise, "aria-label", `Raise: ${label}`);
    setAttr(this.input, "aria-busy", isBusy(device) && "true");
    // The numeric keyboard of iOS has no minus sign.
    setAttr(this.input, "inputmode", (device.number?.min ?? 0) >= 0 && "decimal");

    // A number that reads an MQTT topic is not `virtual`, and rejects commands.
    this.controls.disabled = !device.virtual || !canSwitch(device) || isOutdated(device);
    this.set.hidden = !device.virtual || isSetPoint(device) || !maySwitch(device);
    for (const control of [this.lower, this.raise]) {
      control.hidden = !isSetPoint(device) || !maySwitch(device);
      control.disabled = text === "";
    }
  }

  /**
   * Keeps a selected value selected, so that typing still replaces it.
   * @param {string} text
   */
  replaceText(text) {
    const { input } = this;
    const wasSelected = input.selectionStart !== input.selectionEnd;
    input.value = text;
    if (wasSelected && input === document.activeElement) input.select();
  }

  /** The field shows a rounded value, which must never replace the exact one. */
  enteredText() {
    return this.isTyping ? this.input.value.trim() : exactText(this.device);
  }

  /** @param {1 | -1} direction */
  step(direction) {
    if (!this.device.number) return;

    // The server rejects a typed value that is out of range. A step must not make it the maximum.
    const { min, max, step } = this.device.number;
    const current = toNumber(this.enteredText());
    if (!(current >= min && current <= max)) return;

    const stepped = Number((current + direction * step).toFixed(DECIMALS_MAX));
    const text = String(Math.min(max, Math.max(min, stepped)));
    announce(this.spoken, `${text} ${this.device.unit}`);
    this.submit(text);
  }

  submit(text = this.enteredText()) {
    if (text && !this.controls.disabled) sendCommand(this.device, text);
    this.revert();
  }

  /** Discards what the user has typed and not sent. */
  revert() {
    this.isTyping = false;
    this.update(this.device);
  }
}

/**
 * Returns a function that renders a virtual number, always into the same element.
 * @param {(id: string) => void} [openDetails]
 * @returns {(device: Device) => HTMLElement}
 */
export function numberTiles(openDetails) {
  /** @type {Map<string, NumberTile>} */
  const tiles = new Map();
  return (device) => {
    const tile = tiles.get(device.id) ?? new NumberTile(device, openDetails);
    tiles.set(device.id, tile);
    tile.update(device);
    return tile.element;
  };
}

/**
 * The top of a device's dialog: a virtual number itself, or the set points of an output's rules.
 * @returns {View}
 */
export function numbersView() {
  const element = el("ul", { class: "numbers" });
  const renderTile = numberTiles();

  /** @param {Device} device */
  function update(device) {
    const numbers = device.number ? [device] : ruleInputs(device).filter(isSetPoint);
    syncChildren(element, numbers.map(renderTile));
    element.hidden = numbers.length === 0;
  }

  return { element, update };
}

/**
 * Says what kind of virtual device this is.
 * @param {Device} device
 */
export function describeVirtual(device) {
  if (!device.number) return `Virtual ${device.alert ? "alert " : ""}switch, with no hardware`;

  const { min, max } = device.number;
  const kind = isSetPoint(device) ? "Set point" : "Reading that clients set,";
  return `${kind} from ${min} to ${max} ${device.unit}`;
}
