// The list of an output's rules, buttons and limit: what each does, and the buttons that change it.

import { announce, bidi, buttonRow, el, errorLine, mutedLine } from "./dom.js";
import { serverText, setAttr, setContent, showError, syncChildren } from "./dom.js";
import { capitalize, formatDay, formatTime } from "./format.js";
import { actionButton, openForm } from "./forms.js";
import { ruleSentence, withUnit } from "./gates.js";
import { mayIgnoreRule } from "./priorities.js";
import { NEW_LIMIT, openRuleEditor, ruleNotice } from "./rule-editor.js";
import { canEdit, sendEdit } from "./rules.js";
import { isOutdated } from "./state.js";

/** @import { View } from "./output.js" */
/** @import { Device } from "./priorities.js" */
/** @import { Gate, StoredRule } from "./rules.js" */

/**
 * @param {Gate} gate The rule's first condition.
 * @param {string} until The time or the value at which that condition changes.
 */
function describeUntil(gate, until) {
  if (gate.kind !== "time") return `at ${withUnit(until, gate.device)}`;

  // Just after an edit, the report may still be about the previous condition.
  const time = new Date(until);
  if (Number.isNaN(time.getTime())) return `at ${until}`;
  return `${formatDay(time).replace(/^To/, "to")} at ${formatTime(time)}`;
}

/**
 * @param {Device} output
 * @param {StoredRule} rule
 */
function describeProgress(output, { source, fields }) {
  if (fields?.isPaused) return "Paused";

  const progress = output.progress?.[source];
  if (!progress || !fields || isOutdated(output)) return "";

  // An override ends at the rule's next change. With any other note, that change would not switch
  // the output.
  const { wants, until, note } = progress;
  if (note && !(until && output.overriddenRules?.includes(source))) return `Now: ${note}`;
  if (!until) return wants && `Now: wants ${wants}`;

  const when = describeUntil(fields.base[0] ?? fields.conditions[0], until);
  const prefix = mayIgnoreRule(output) ? "This rule wants" : "Next:";
  const change = `${prefix} ${wants === "off" ? "on" : "off"} ${when}`;
  return note ? `Now: ${note}. ${change}` : change;
}

/** @param {StoredRule} rule */
function ruleTitle({ source, fields }) {
  if (!fields) return source;
  return fields.name === undefined ? capitalize(fields.form) : bidi`Rule ${fields.name}`;
}

/**
 * @param {Device} output
 * @param {StoredRule} rule
 */
function confirmRemoval(output, rule) {
  const isLimit = rule.source === "limit";
  openForm({
    heading: () => ({
      title: `Remove this ${isLimit ? "limit" : (rule.fields?.form ?? "rule")}?`,
      subtitle: ruleSentence(rule),
      notice: ruleNotice(output, rule),
    }),
    fields: [isLimit && el("p", {}, bidi`${output.name} may switch on immediately.`)],
    action: "Remove",
    async submit() {
      await sendEdit(output, "remove", rule);
    },
  });
}

/**
 * An invalid limit can be replaced, because removing it first would leave the output unprotected.
 * A threshold, a schedule and a hold wire, whose input has a timer, have no editor.
 * @param {StoredRule} rule
 */
function editableFields({ source, fields }) {
  if (!fields) return source === "limit" ? NEW_LIMIT : null;

  const hasEditor = fields.base.every((gate) => gate.kind === "state" && !gate.timer);
  return hasEditor ? fields : null;
}

/** One entry of the list. It is updated in place, so that its buttons keep the keyboard focus. */
class RuleItem {
  /**
   * @param {Device} output
   * @param {StoredRule} rule
   */
  constructor(output, rule) {
    this.output = output;
    this.rule = rule;
    this.isSending = false;

    this.title = el("h3");
    this.sentence = el("p");
    this.progress = mutedLine();
    this.error = errorLine();
    this.edit = actionButton("Edit", () => this.openEditor());
    this.pause = actionButton("Pause", () => this.togglePause());
    const remove = actionButton("Remove", () => confirmRemoval(this.output, this.rule));
    this.buttons = buttonRow(this.edit, this.pause, remove);
    this.element = el("li", {}, this.title, this.sentence, this.progress, this.buttons, this.error);
  }

  /**
   * @param {Device} output
   * @param {StoredRule} rule
   */
  update(output, rule) {
    if (rule.value !== this.rule.value) setContent(this.error);
    this.output = output;
    this.rule = rule;
    announce(this.title, ruleTitle(rule));
    announce(this.sentence, ruleSentence(rule));
    announce(this.progress, serverText(describeProgress(output, rule)));
    announce(this.pause, rule.fields?.isPaused ? "Resume" : "Pause");

    this.buttons.hidden = !canEdit(output, rule.source);
    this.edit.hidden = !editableFields(rule);
    this.pause.hidden = !rule.fields || rule.source === "limit";

    const subject = `${this.title.textContent}. ${this.sentence.textContent}`;
    for (const control of this.buttons.children) {
      setAttr(control, "aria-label", `${control.textContent}: ${subject}`);
    }
  }

  openEditor() {
    const fields = editableFields(this.rule);
    if (fields) openRuleEditor(this.output, fields, this.rule);
  }

  async togglePause() {
    if (this.isSending) return;

    this.isSending = true;
    setContent(this.error);
    const action = this.rule.fields?.isPaused ? "resume" : "pause";
    await sendEdit(this.output, action, this.rule).catch((error) => showError(this.error, error));
    this.isSending = false;
  }
}

/** @returns {View} */
export function automationListView() {
  const element = el("ul", { class: "automations", "aria-label": "Rules and limit" });
  /** @type {Map<string, RuleItem>} By source. */
  let items = new Map();

  /** @param {Device} output */
  function update(output) {
    const previous = items;
    items = new Map();
    for (const rule of output.storedRules) {
      const item = previous.get(rule.source) ?? new RuleItem(output, rule);
      item.update(output, rule);
      items.set(rule.source, item);
    }

    syncChildren(element, [...items.values()].map((item) => item.element));
    element.hidden = items.size === 0;
  }

  return { element, update };
}
