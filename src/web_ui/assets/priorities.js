// Shows why an output has its level, as `solder gpio why` does. The output's board makes the
// decision and reports it. Nothing is decided here.

import { conditionView } from "./conditions.js";
import { bidi, el, isolate, joinNodes, mutedLine, serverText } from "./dom.js";
import { capitalize, formatDay, formatTime } from "./format.js";
import { describeGate } from "./gates.js";
import { isOutdated, model } from "./state.js";

/** @import { Gate, StoredRule } from "./rules.js" */

/**
 * @typedef {"safety" | "limit" | "override" | "rules" | "command"} Priority
 *
 * @typedef {object} Opinion What one priority wants.
 * @property {Priority} priority
 * @property {string} [level]
 * @property {string} [reason]
 * @property {string} [until] The event that ends the opinion, such as `the next command`.
 * @property {string} [until_time] When the opinion ends at the latest, in RFC 3339 format.
 * @property {boolean} [keep] The override lasts until the next command.
 * @property {string} [then] What follows `off --for`, such as `on` or `stays off`.
 *
 * @typedef {object} GateStatus One condition of a limit.
 * @property {string} condition
 * @property {boolean} [holds] Absent if unknown.
 *
 * @typedef {object} Control
 * @property {Priority} decided_by
 * @property {Opinion[]} [rows]
 * @property {string} [limit] The limit that the board enforces and has saved.
 * @property {GateStatus[]} [limits]
 * @property {string} [blocked] Why the output stays off until a person acts.
 *
 * @typedef {Record<"code" | "severity" | "subject" | "details" | "fix", string>} Condition
 *
 * @typedef {object} Device The fields of an entry in `model.devices` that output control uses.
 * @property {string} id `board/key`.
 * @property {string} board
 * @property {string} key The name in the config file.
 * @property {string} name The name to display.
 * @property {string} room
 * @property {string} picture
 * @property {string} unit
 * @property {"input" | "output" | "sensor"} kind
 * @property {string} [class]
 * @property {boolean} [momentary]
 * @property {boolean} [dims]
 * @property {boolean} [virtual]
 * @property {boolean} [alert]
 * @property {{ min: number, max: number, step: number, max_age_ms?: number }} [number]
 * @property {string} state
 * @property {string} rounded The state, rounded for display.
 * @property {boolean} isKnown
 * @property {number} level The percentage or the value, or 0.
 * @property {Date | null} since
 * @property {object} [wanted] A requested level that the output does not have.
 * @property {string[]} [ruleFailures] The notes of the rules that lack an input.
 * @property {boolean} [isSilenced]
 * @property {string[]} [overriddenRules] Their sources.
 * @property {StoredRule[]} storedRules Its rules, buttons and limit.
 * @property {(Gate | null)[]} [enforcedConditions] One entry for each of `control.limits`.
 * @property {Record<string, string>} [rules] Absent if it has no named rules.
 * @property {Record<string, Record<"wants" | "until" | "note", string>>} [progress] The status of
 *   each active rule.
 * @property {string} [combine]
 * @property {string} [limit]
 * @property {Control} [control]
 * @property {Condition[]} [conditions] Its problems, as `solder status` reports them.
 */

/** @type {[Priority, string][]} From the highest priority to the lowest. */
const PRIORITY_TITLES = [
  ["safety", "Safety"],
  ["limit", "Limit"],
  ["override", "Override"],
  ["rules", "Rules"],
  ["command", "Last command"],
];

/** The problems that the dialog already explains. */
const EXPLAINED_CODES = ["limit-unknown", "output-blocked", "switch-alert"];

/**
 * @param {Control | undefined} control
 * @param {Priority} priority
 */
export function findOpinion(control, priority) {
  return control?.rows?.find((row) => row.priority === priority);
}

/**
 * Returns `until today at 18:00, or until the rules change`, or "" if no end is known.
 * @param {Opinion | undefined} opinion
 */
function describeEnd(opinion) {
  const ends = [];

  const time = new Date(opinion?.until_time ?? NaN);
  if (!Number.isNaN(time.getTime())) {
    const day = formatDay(time).replace(/^To(day|morrow)$/, "to$1");
    ends.push(`until ${day} at ${formatTime(time)}`);
  }
  if (opinion?.until) ends.push(`until ${opinion.until}`);

  const end = ends.join(", or ");
  return end && opinion?.then ? `${end}, then ${opinion.then}` : end;
}

/**
 * Turns `house/room is unknown` into `Room has failed`, if this browser can see that device.
 * @param {string} note
 */
function describeRuleFailure(note) {
  const [id] = note.split(" ");
  const input = model.devices.get(id);
  if (!input) return serverText(note.replace(/^the /, "The "));
  return [isolate(input.name), input.hasFailed ? " has failed" : serverText(note.slice(id.length))];
}

/**
 * Describes what holds an output at its level, for the line below its name.
 * @param {Device} device
 */
export function describeHold({ control, ruleFailures = [] }) {
  if (!control) return "";
  if (control.decided_by === "limit") return "A limit keeps it off";
  if (control.blocked === "restart-loop") return "Its board may be in a restart loop";
  if (control.blocked) return "Its safety settings keep it off";
  if (control.decided_by === "rules") {
    return ruleFailures.length > 0 && joinNodes(ruleFailures.map(describeRuleFailure), ". ");
  }

  return capitalize(describeEnd(findOpinion(control, control.decided_by)));
}

/**
 * Tells whether a rule's next change may leave the output as it is.
 * @param {Device} device
 */
export function mayIgnoreRule({ control, rules, progress = {}, combine = "latest" }) {
  if (!control) return false;
  if (rules && Object.keys(progress).length > 1) return true;

  return combine !== "latest" || ["safety", "limit", "override"].includes(control.decided_by);
}

/**
 * @param {GateStatus} status
 * @param {Gate | null | undefined} gate
 */
function limitLine({ condition, holds }, gate) {
  let state = "unknown";
  if (holds !== undefined) state = holds ? "met" : "not met";

  const description = gate ? describeGate(gate) : isolate(condition);
  return el("p", {}, "Only while ", description, ": ", el("strong", {}, state));
}

/**
 * @param {Device} device
 * @param {Priority} priority
 */
function reasonLines({ control, enforcedConditions }, priority) {
  if (priority === "limit" && control?.limits?.length) {
    return control.limits.map((status, index) => limitLine(status, enforcedConditions?.[index]));
  }

  const opinion = findOpinion(control, priority);
  const lines = [opinion?.reason, describeEnd(opinion)];
  return lines.map((line) => line && el("p", { dir: "auto" }, serverText(capitalize(line))));
}

/**
 * @param {Device} device
 * @param {Priority} priority
 * @param {string} title
 */
function priorityRow(device, priority, title) {
  const decides = device.control?.decided_by === priority;
  const level = findOpinion(device.control, priority)?.level;

  return el(
    "tr",
    { "data-priority": priority, "aria-current": decides && "true" },
    el("th", { scope: "row" }, title, decides && el("small", {}, "in effect")),
    el("td", {}, level ? capitalize(level) : "–"),
    el("td", {}, reasonLines(device, priority)),
  );
}

/** @param {Device} device */
function priorityTable(device) {
  const headings = ["Priority", "Wants", "Reason"].map((text) => el("th", { scope: "col" }, text));
  const rows = PRIORITY_TITLES.map(([priority, title]) => priorityRow(device, priority, title));

  return el(
    "table",
    { class: "priorities", "aria-label": "Why the output has this level" },
    el("thead", {}, el("tr", {}, headings)),
    el("tbody", {}, rows),
  );
}

/**
 * Describes a stored limit that is not known to be in effect.
 * @param {Device} device
 */
function limitNotice(device) {
  const { board, control, limit } = device;
  if (limit === undefined) return null;

  if (isOutdated(device)) {
    return mutedLine(bidi`The state of the limit “${limit}” is unknown.`);
  }
  if (control?.limit !== limit) {
    return mutedLine(bidi`The limit “${limit}” is stored, but ${board} has not confirmed it.`);
  }
  return null;
}

/**
 * Renders an output's priorities and its limit. A table that may be out of date is left out.
 * @param {Device} device
 * @returns {HTMLElement}
 */
export function priorityView(device) {
  const control = isOutdated(device) ? undefined : device.control;
  const needsAuto = control?.blocked && control.blocked !== "unreadable-limit";
  const problems = device.conditions?.filter(
    ({ code, severity }) => severity !== "info" && !EXPLAINED_CODES.includes(code),
  );

  return el(
    "div",
    {},
    problems?.map(conditionView),
    control && priorityTable(device),
    needsAuto && mutedLine("The rules want this output on. Choose Auto to let them switch it."),
    limitNotice(device),
  );
}
