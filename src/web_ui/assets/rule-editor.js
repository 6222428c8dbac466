// The editor for every rule, button and limit. It works on a copy, so events from the server never
// change what the user is typing.

import { announce, bidi, buttonRow, el, icon, nameList, showToast, statusLine } from "./dom.js";
import { button, openForm, selectField, textField } from "./forms.js";
import { NEW_WINDOW, deviceLabel, gateEditor, keepUpdated, testEditor } from "./gate-editor.js";
import { devicesIn, sendEdit } from "./rules.js";

/** @import { Choice, Editor } from "./forms.js" */
/** @import { Device } from "./priorities.js" */
/** @import { Gate, RuleFields, StoredRule } from "./rules.js" */

/** @type {Gate} */
const NEW_GATE = { kind: "state", device: "", isOn: true };

/** @type {RuleFields} */
export const NEW_LIMIT = { form: "limit", base: [], conditions: [NEW_GATE] };

/** @type {RuleFields} */
export const NEW_RULE = { ...NEW_LIMIT, form: "rule", name: "", level: "on", ifUnknown: "off" };

const GESTURES = ["press", "short press", "long press", "double press", "change"];

/** @type {["minOn" | "minOff" | "debounce", string][]} */
const DURATION_LABELS = [
  ["minOn", "Stay on for at least"],
  ["minOff", "Stay off for at least"],
  ["debounce", "Debounce"],
];

/** A numbered list of conditions or windows, with buttons that add and remove entries. */
class GateList {
  /**
   * @param {Gate[]} gates
   * @param {object} options
   * @param {"Condition" | "Window"} options.noun
   * @param {Gate} options.newGate
   * @param {boolean} options.mayBeEmpty
   * @param {(gate: Gate) => Editor<Gate>} options.createEditor
   */
  constructor(gates, options) {
    this.options = options;
    /** @type {{ editor: Editor<Gate>, legend: HTMLElement, remove: HTMLElement }[]} */
    this.entries = [];
    this.addButton = button([icon("plus"), `Add a ${options.noun.toLowerCase()}`], () => {
      this.add(options.newGate).querySelector("select, input").focus();
    });
    this.element = el("div", { class: "gates" }, buttonRow(this.addButton));

    for (const gate of gates) this.add(gate);
  }

  /** @param {Gate} gate */
  add(gate) {
    const editor = this.options.createEditor(gate);
    const legend = el("legend");
    const remove = el("button", { type: "button", class: "close" }, icon("close"));
    const fieldset = el("fieldset", { class: "gate" }, legend, remove, editor.element);
    remove.addEventListener("click", () => {
      this.entries = this.entries.filter((entry) => entry.editor !== editor);
      fieldset.remove();
      this.renumber();
      this.addButton.focus();
      this.element.dispatchEvent(new Event("change"));
    });

    this.entries.push({ editor, legend, remove });
    this.element.lastChild.before(fieldset);
    this.renumber();
    return fieldset;
  }

  /** The server's errors refer to these numbers. */
  renumber() {
    const { noun, mayBeEmpty } = this.options;
    for (const [index, { legend, remove }] of this.entries.entries()) {
      legend.textContent = `${noun} ${index + 1}`;
      remove.setAttribute("aria-label", `Remove ${noun.toLowerCase()} ${index + 1}`);
      remove.hidden = this.entries.length === 1 && !mayBeEmpty;
    }
  }

  read() {
    return this.entries.map(({ editor }) => editor.read());
  }
}

/**
 * @param {RuleFields} fields
 * @returns {Editor<Gate[]> | undefined}
 */
function baseEditor({ form, base }) {
  const [first] = base;
  if (!first) return undefined;
  if (first.kind === "time") {
    const options = { newGate: NEW_WINDOW, mayBeEmpty: false, createEditor: testEditor };
    return new GateList(base, { noun: "Window", ...options });
  }

  // The input is part of the rule's key, so it cannot change.
  const test = testEditor(first, form);
  const legend = el("legend", { dir: "auto" }, deviceLabel(first.device));
  return {
    element: el("fieldset", { class: "gate" }, legend, test.element),
    read: () => [test.read()],
  };
}

/**
 * @param {string} level `on` or a percentage.
 * @returns {Editor<string>}
 */
function levelEditor(level) {
  const attributes = { type: "number", min: "0", max: "100", step: "any", required: true };
  const field = textField("Level (%)", level === "on" ? "100" : level.replace("%", ""), attributes);
  return { element: field.element, read: () => `${field.read()}%` };
}

/** @param {RuleFields} fields */
function ifUnknownEditor({ form, ifUnknown = "" }) {
  /** @type {Choice[]} */
  const choices = [["off", "Switch off"], ["on", "Switch on"], ["hold", "Stay as it is"]];
  if (form === "wire") choices.unshift(["", "The wire’s default"]);
  return selectField("If a condition is unknown, as when a sensor fails", ifUnknown, choices);
}

/**
 * Returns an editor for each option that this form has, by the option's property.
 * @param {Device} output
 * @param {RuleFields} fields
 */
function optionEditors(output, fields) {
  const { level, gesture, action } = fields;
  /** @type {Map<keyof RuleFields, Editor<string>>} */
  const editors = new Map();

  if (level && (output.dims || level !== "on")) editors.set("level", levelEditor(level));
  if (gesture && action) {
    editors.set("gesture", selectField("At each", gesture, GESTURES.map((name) => [name, name])));
    editors.set("action", textField("Command", action, {}, ["toggle", "on", "off"]));
  }
  for (const [property, label] of DURATION_LABELS) {
    const time = fields[property];
    if (time === undefined) continue;

    editors.set(property, textField(label, time, { placeholder: "optional" }));
  }
  if (fields.ifUnknown !== undefined) editors.set("ifUnknown", ifUnknownEditor(fields));
  return editors;
}

/**
 * Changing a limit needs unrestricted access, but setting a virtual device does not.
 * @param {GateList} conditions
 */
function virtualDeviceNote(conditions) {
  const note = statusLine();
  keepUpdated(conditions.element, () => {
    const virtualDevices = devicesIn(conditions.read()).filter((device) => device.virtual);
    const names = nameList(virtualDevices.map(({ name }) => name), " or ");
    const text = bidi`Anyone who can set the virtual device ${names} can affect this limit.`;
    announce(note, virtualDevices.length > 0 && text);
  });
  return note;
}

/**
 * @param {Device} output
 * @param {RuleFields} fields
 * @returns {Editor<RuleFields>}
 */
function ruleEditor(output, fields) {
  const hints = { required: true, placeholder: "such as day or frost-guard" };
  const name = fields.name === undefined ? undefined : textField("Name", fields.name, hints);
  const base = baseEditor(fields);
  const conditions = new GateList(fields.conditions, {
    noun: "Condition",
    newGate: NEW_GATE,
    mayBeEmpty: Boolean(base),
    createEditor: (gate) => gateEditor(output, gate),
  });
  const options = optionEditors(output, fields);

  const parts = [name, base, conditions, ...options.values()].map((editor) => editor?.element);
  const note = fields.form === "limit" && virtualDeviceNote(conditions);
  return {
    element: el("div", { class: "rule-editor" }, parts, note),
    read: () => ({
      ...fields,
      ...Object.fromEntries([...options].map(([property, editor]) => [property, editor.read()])),
      name: name?.read(),
      base: base?.read() ?? [],
      conditions: conditions.read(),
    }),
  };
}

/**
 * @param {Device} output
 * @param {RuleFields} fields
 */
function explainForm({ name, momentary }, { form }) {
  if (form === "limit") return bidi`Keeps ${name} off unless all conditions are true.`;
  if (form === "button") return bidi`Sends ${name} a command, if all conditions are true.`;

  const windows = form === "schedule" ? "any window is open and " : "";
  if (momentary) return bidi`Pulses ${name} once ${windows}all conditions are true.`;
  return bidi`Switches ${name} on while ${windows}all conditions are true.`;
}

/**
 * @param {Device} output
 * @param {RuleFields} fields The initial entries.
 * @param {StoredRule} [stored] The rule to replace. Without it, the editor adds a rule.
 */
export function openRuleEditor(output, fields, stored) {
  const editor = ruleEditor(output, fields);
  openForm({
    title: stored ? `Edit the ${fields.form}` : `Add a ${fields.form}`,
    subtitle: [explainForm(output, fields), fields.isPaused && " It is paused, and stays paused."],
    fields: [editor.element],
    action: "Save",
    async submit() {
      const saved = await sendEdit(output, stored ? "replace" : "add", stored, editor.read());
      if (stored?.fields) {
        showToast(bidi`Saved ${output.name}`, () => sendEdit(output, "replace", saved, fields));
      }
    },
  });
}
