// Rules and limits as the server lists them, and the request that changes them. Only the server
// knows their syntax. Its file `rule_fields.rs` defines these types.

import { canAdminister } from "./access.js";
import { query } from "./queries.js";
import { apiGet, apiPost, canWrite, toHex } from "./server.js";
import { model } from "./state.js";

/** @import { Device } from "./priorities.js" */

/**
 * @typedef {{ device: string, number: string }} Bound A number, or a device with an offset.
 * @typedef {{ kind: string, duration: string }} Timer Its kind is `for` or `within`.
 *
 * @typedef {{ kind: "state", device: string, isOn: boolean, timer?: Timer }} StateGate
 * @typedef {{ kind: "time", from: string, to: string, days: string }} TimeGate
 * @typedef {object} ValueGate
 * @property {"value"} kind
 * @property {string} device
 * @property {boolean} isBelow
 * @property {Bound} start
 * @property {Bound | null} end
 * @property {Timer} [timer]
 *
 * @typedef {StateGate | ValueGate | TimeGate} Gate A condition of a rule or a limit.
 *
 * @typedef {object} RuleFields Each form has only some of the optional properties.
 * @property {"rule" | "limit" | "threshold" | "schedule" | "wire" | "button"} form
 * @property {Gate[]} base The input of a threshold, wire or button, or the windows of a schedule.
 * @property {Gate[]} conditions
 * @property {boolean} [isPaused]
 * @property {string} [name]
 * @property {string} [level]
 * @property {string} [ifUnknown]
 * @property {string} [minOn]
 * @property {string} [minOff]
 * @property {string} [debounce]
 * @property {string} [action]
 * @property {string} [gesture]
 *
 * @typedef {object} StoredRule
 * @property {string} source `rule NAME`, `limit`, `schedule` or the ID of an input.
 * @property {string} value The text in its key.
 * @property {RuleFields | null} fields Null if the text is invalid.
 */

/**
 * @param {Device} output
 * @param {string} source
 */
export function canEdit(output, source) {
  if (source === "limit" || canAdminister()) return canAdminister();

  const part = source.includes("/") ? `wire/${source}` : source.replace(/^rule /, "rule/");
  const key = toHex(`devices/${output.id}/${part}`);
  if (!canWrite(key)) return false;

  // A token for single devices may change only the rules that it has written.
  const load = (/** @type {AbortSignal} */ signal) => apiGet("key", { key }, signal);
  return Boolean(query(`rule ${key}`, output.storedRules, load).data?.canWrite);
}

/**
 * Returns the current version of a rule, if it still exists.
 * @param {Device} output
 * @param {StoredRule} rule
 * @returns {StoredRule | undefined}
 */
export function findRule({ id }, { source }) {
  /** @type {StoredRule[]} */
  const rules = model.devices.get(id)?.storedRules ?? [];
  return rules.find((rule) => rule.source === source);
}

/**
 * Changes a rule or the limit. Fails if another client has changed it since it was `shown`.
 * @param {Device} output
 * @param {"add" | "replace" | "pause" | "resume" | "remove"} action
 * @param {StoredRule} [shown]
 * @param {RuleFields} [fields]
 * @returns {Promise<StoredRule>} The `source` and `value` that were stored, if any.
 */
export function sendEdit(output, action, shown, fields) {
  return apiPost("rule", {
    output: output.id,
    action,
    shown: shown && { source: shown.source, value: shown.value },
    fields,
  });
}

/** @param {Gate} gate */
function deviceIds(gate) {
  if (gate.kind === "time") return [];
  if (gate.kind === "state") return [gate.device];
  return [gate.device, gate.start.device, gate.end?.device];
}

/**
 * Lists the known devices that these conditions read, without duplicates.
 * @param {Gate[]} gates
 * @returns {Device[]}
 */
export function devicesIn(gates) {
  return [...new Set(gates.flatMap(deviceIds))].flatMap((id) => model.devices.get(id) ?? []);
}

/**
 * Lists the devices that an output's rules read. Those of its limit do not count.
 * @param {Device} output
 */
export function ruleInputs({ storedRules }) {
  const rules = storedRules.flatMap(({ source, fields }) => (source !== "limit" && fields) || []);
  return devicesIn(rules.flatMap(({ base, conditions }) => [...base, ...conditions]));
}
