// The controls in an output's dialog: lasting overrides, the timer, and the buttons that add rules.

import { confirmModeRemoval, describeCombine } from "./combine.js";
import { sendCommand } from "./commands.js";
import { canSwitch, deviceNotice } from "./device.js";
import { announce, buttonRow, el, elementCache, labelled, mutedLine } from "./dom.js";
import { setAttr, syncChildren } from "./dom.js";
import { actionButton, button, openForm, selectInput } from "./forms.js";
import { findOpinion, priorityView } from "./priorities.js";
import { hasValueRule } from "./readings.js";
import { NEW_LIMIT, NEW_RULE, openRuleEditor } from "./rule-editor.js";
import { canEdit } from "./rules.js";
import { canWriteDevice } from "./server.js";
import { isAlerting, isOutdated } from "./state.js";

/** @import { Device } from "./priorities.js" */

/**
 * @typedef {object} View A part of the dialog. Its buttons are updated in place, so that they keep
 *   the keyboard focus.
 * @property {HTMLElement} element
 * @property {(current: Device) => void} update
 */

/** @param {Device} device */
function canControl(device) {
  return device.kind === "output" && !isOutdated(device) && canSwitch(device);
}

/** @param {Device} device */
function openTimerForm(device) {
  /** @type {[string, string][]} A momentary output cannot stay on. */
  const levels = device.momentary ? [] : [["on", "On"]];
  levels.push(["off", "Off"]);

  const level = selectInput("timer-level", levels);
  const count = el("input", { id: "timer-count", type: "number", min: "1", required: true });
  const unit = selectInput("timer-unit", [
    ["m", "Minutes"],
    ["h", "Hours"],
    ["s", "Seconds"],
  ]);

  openForm({
    heading: () => ({
      title: "Start a timer",
      subtitle: "The timer starts now, and the next command ends it.",
      notice: deviceNotice(device.id),
    }),
    fields: [labelled("Switch", level), labelled("For", count), labelled("Unit", unit)],
    action: "Start",
    isCommand: true,
    async submit() {
      const value = `${level.value} for ${count.valueAsNumber}${unit.value}`;
      const error = await sendCommand(device, value);
      if (error) throw new Error(error);
    },
  });
}

/** @param {Device} alarm */
function describeAcknowledge(alarm) {
  const end = hasValueRule(alarm) ? "clear, or for an hour at most" : "clear";
  return `Acknowledge silences the alarm until its rules ${end}. It stays armed.`;
}

/** @param {Device} device */
function describeKeep({ alert, momentary }) {
  if (alert) return "Keep off disarms the alarm until you choose Auto or send another command.";

  const buttons = momentary ? "Keep off ignores" : "Keep on and Keep off ignore";
  return `${buttons} the rules until you choose Auto or send another command.`;
}

/**
 * Keep on, Keep off and Auto, above the priorities. As on a pump's Hand-Off-Auto switch, the first
 * two hold their level against the rules.
 * @param {Device} device
 * @returns {View}
 */
export function overrideView(device) {
  /**
   * @param {string} text
   * @param {string} value
   */
  function commandButton(text, value) {
    const onclick = () => sendCommand(device, value);
    return el("button", { "data-acts": "command", onclick }, text);
  }

  const on = commandButton("Keep on", "on keep");
  const off = commandButton("Keep off", "off keep");
  const auto = commandButton("Auto", "auto");
  const selector = el("div", { class: "choice", role: "group", "aria-label": "Override" });
  const acknowledgeHint = mutedLine();
  const keepHint = mutedLine();
  const element = el("div", { class: "override" });
  const cached = elementCache();

  /** @param {Device} current */
  function update(current) {
    device = current;
    const { control } = device;
    const override = findOpinion(control, "override");

    // None of the buttons stands for a plain command or a timer.
    let selected = override ? null : auto;
    if (override?.keep) selected = override.level === "off" ? off : on;
    for (const choice of [on, off, auto]) {
      setAttr(choice, "aria-pressed", String(choice === selected));
    }
    syncChildren(selector, !device.momentary && on, off, auto);

    // The text also depends on the names of other devices, and on the date.
    const view = priorityView(device);
    const priorities = cached("priorities", view.textContent, () => view);
    const hasRules = canControl(device) && findOpinion(control, "rules");
    const hasSelector = hasRules || (canControl(device) && override);
    announce(acknowledgeHint, hasRules && isAlerting(device) && describeAcknowledge(device));
    announce(keepHint, hasRules && describeKeep(device));
    syncChildren(element, hasSelector && [acknowledgeHint, selector, keepHint], priorities);
    element.hidden = !priorities.hasChildNodes();
  }

  return { element, update };
}

/**
 * How the rules combine, and the buttons that add a timer, a rule or a limit.
 * @param {Device} device
 * @returns {View}
 */
export function ruleActionsView(device) {
  const timer = button("Start a timer", () => openTimerForm(device));
  const rule = actionButton("Add a rule", () => openRuleEditor(device, NEW_RULE));
  const limit = actionButton("Add a limit", () => openRuleEditor(device, NEW_LIMIT));
  const combine = actionButton("Remove the mode", () => confirmModeRemoval(device));
  const buttons = buttonRow(timer, rule, limit, combine);
  const element = el("div", { class: "rule-actions" });
  const cached = elementCache();

  /** @param {Device} current */
  function update(current) {
    device = current;
    const mode = describeCombine(device);

    timer.hidden = !canControl(device);
    rule.hidden = !canWriteDevice(device.id, "rule/");
    limit.hidden = device.limit !== undefined || !canEdit(device, "limit");
    combine.hidden = !mode || device.combine === undefined || !canEdit(device, "combine");

    const modeLine = mode && cached("mode", [device.combine], () => mutedLine(mode));
    const hasButtons = [timer, rule, limit, combine].some(({ hidden }) => !hidden);
    const isEditable = device.kind === "output" && !isOutdated(device);
    syncChildren(element, modeLine, isEditable && hasButtons && buttons);
    element.hidden = !element.hasChildNodes();
  }

  return { element, update };
}
