// The editor for every rule, button and limit. It works on a copy, so events from the server never
// change what the user is typing.

import { deviceNotice } from "./device.js";
import { showToast } from "./dialogs.js";
import { announce, bidi, buttonRow, el, icon, nameList, statusLine } from "./dom.js";
import { button, openForm, selectField, textField } from "./forms.js";
import { deviceLabel, gateEditor, keepUpdated, stateEditor } from "./gate-editor.js";
import { ruleSentence } from "./gates.js";
import { devicesIn, findRule, sendEdit } from "./rules.js";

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

/** A numbered list of conditions, with buttons that add and remove entries. */
class GateList {
  /**
   * @param {Device} output
   * @param {Gate[]} gates
   * @param {boolean} mayBeEmpty
   */
  constructor(output, gates, mayBeEmpty) {
    this.output = output;
    this.mayBeEmpty = mayBeEmpty;
    /** @type {{ editor: Editor<Gate>, legend: HTMLElement, remove: HTMLElement }[]} */
    this.entries = [];
    this.addButton = button([icon("plus"), "Add a condition"], () => {
      this.add(NEW_GATE).querySelector("select, input").focus();
    });
    this.element = el("div", { class: "gates" }, buttonRow(this.addButton));

    for (const gate of gates) this.add(gate);
  }

  /** @param {Gate} gate */
  add(gate) {
    const editor = gateEditor(this.output, gate);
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
    for (const [index, { legend, remove }] of this.entries.entries()) {
      legend.textContent = `Condition ${index + 1}`;
      remove.setAttribute("aria-label", `Remove condition ${index + 1}`);
      remove.hidden = this.entries.length === 1 && !this.mayBeEmpty;
    }
  }

  read() {
    return this.entries.map(({ editor }) => editor.read());
  }
}

/**
 * Edits the input of a wire or a button.
 * @param {RuleFields} fields
 * @returns {Editor<Gate[]> | undefined}
 */
function baseEditor({ base }) {
  const [first] = base;
  if (first?.kind !== "state") return undefined;

  // The input is part of the rule's key, so it cannot change.
  const test = stateEditor(first, { hasTimer: false });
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
  const { level, gesture, action, debounce } = fields;
  /** @type {Map<keyof RuleFields, Editor<string>>} */
  const editors = new Map();

  if (level && (output.dims || level !== "on")) editors.set("level", levelEditor(level));
  if (gesture && action) {
    editors.set("gesture", selectField("At each", gesture, GESTURES.map((name) => [name, name])));
    editors.set("action", textField("Command", action, {}, ["toggle", "on", "off"]));
  }
  if (debounce !== undefined) {
    editors.set("debounce", textField("Debounce", debounce, { placeholder: "optional" }));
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
  const conditions = new GateList(output, fields.conditions, Boolean(base));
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

  if (momentary) return bidi`Pulses ${name} once all conditions are true.`;
  return bidi`Switches ${name} on while all conditions are true.`;
}

/**
 * Says what has happened to an output or its rule since a form has opened.
 * @param {Device} output
 * @param {StoredRule} [rule]
 */
export function ruleNotice(output, rule) {
  const notice = deviceNotice(output.id);
  if (notice || !rule) return notice;

  const current = findRule(output, rule);
  if (!current) return "Another client has removed this.";
  if (current.value === rule.value) return null;

  const paused = current.fields?.isPaused && " It is paused.";
  return ["Another client has changed this to: ", ruleSentence(current), paused];
}

/**
 * @param {Device} output
 * @param {RuleFields} fields The initial entries.
 * @param {StoredRule} [stored] The rule to replace. Without it, the editor adds a rule.
 */
export function openRuleEditor(output, fields, stored) {
  const editor = ruleEditor(output, fields);
  const title = stored ? `Edit the ${fields.form}` : `Add a ${fields.form}`;
  const canAdd = fields.form === "rule" || fields.form === "limit";
  const current = () => stored && findRule(output, stored);
  const isPaused = () => current()?.fields?.isPaused ?? fields.isPaused;

  // Saving fails once after another client's change. The user can then replace that change.
  let replaced = stored;

  openForm({
    heading: () => ({
      title,
      subtitle: [explainForm(output, fields), isPaused() && " It is paused, and stays paused."],
      notice: ruleNotice(output, stored),
    }),
    fields: [editor.element],
    action: "Save",
    async submit() {
      const previous = replaced;
      replaced = current() ?? (canAdd ? undefined : stored);

      const entries = { ...editor.read(), isPaused: isPaused() };
      const saved = await sendEdit(output, previous ? "replace" : "add", previous, entries);
      const old = previous?.fields;
      if (old) showToast(bidi`Saved ${output.name}`, () => sendEdit(output, "replace", saved, old));
    },
  });
}
