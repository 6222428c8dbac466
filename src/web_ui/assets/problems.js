// Names the problems that `solder status` reports, for the status line, the rooms and the devices.

import { conditionTitle } from "./conditions.js";
import { bidi, joinNodes } from "./dom.js";
import { allBoards, allDevices, isOutdated, model } from "./state.js";

/** @import { Condition, Device } from "./priorities.js" */

/** @typedef {[severity: string, text: unknown, section: string]} StatusPart */

/**
 * @typedef {object} Headline The server's `headline.rs` defines it.
 * @property {string} text
 * @property {string | null} [tolerance]
 * @property {boolean} [isHealthy]
 * @property {{ spare?: number }} quorum
 */

/** @typedef {{ count: number, conditions: Condition[] }} Group The first problems with a code. */

/** The status line only counts further problems with the same code. */
const NAMES_MAX = 2;

const SERVICE_CODES = ["service-down", "singleton-down"];

const SILENCED = "Silenced, cause persists";

/**
 * Names what is wrong with a device, apart from a failure or an alert. A silenced alarm is only a
 * notice, but must not look like an alarm whose cause has ended.
 * @param {Device} device
 * @returns {string[]}
 */
export function deviceProblems(device) {
  const problems = (device.conditions ?? []).filter(
    ({ code, severity }) => severity !== "info" && code !== "switch-alert",
  );
  const titles = [...new Set(problems.map(({ code }) => conditionTitle(code)))];
  return isSilenced(device) ? [...titles, SILENCED] : titles;
}

/** @param {Device} device */
function isSilenced(device) {
  return device.isSilenced && !isOutdated(device);
}

/**
 * Returns the section that explains a problem.
 * @param {Condition} condition
 */
function sectionOf({ code, subject }) {
  if (SERVICE_CODES.includes(code)) return "services";
  // A device does not list the problems of its keys.
  return model.devices.has(subject) && code !== "key-invalid" ? "home" : "boards";
}

/** Returns the cluster's conditions, and the problems that no board, device or service shows. */
export function clusterConditions() {
  /** @type {Condition[]} */
  const shown = [model.cluster, ...allBoards()].flatMap(({ conditions }) => conditions);
  /** @type {Group[]} */
  const groups = model.status.problems;

  const others = groups
    .flatMap(({ conditions }) => conditions)
    .filter((problem) => sectionOf(problem) === "boards" && problem.code !== "task-failed")
    .filter(({ code, subject }) => !shown.some((it) => it.code === code && it.subject === subject))
    .map((problem) => ({ ...problem, namesSubject: true }));
  return [...model.cluster.conditions, ...others];
}

/**
 * @param {Device} device
 * @param {string} title
 */
function aboutDevice({ name, room }, title) {
  return bidi`${name} (${room}): ${title}`;
}

/** @param {Condition} condition */
function nameProblem({ code, subject }) {
  const device = model.devices.get(subject);
  if (!device) return bidi`${conditionTitle(code)} (${subject})`;
  if (code === "switch-alert") return bidi`Alert: ${device.name}`;
  return aboutDevice(device, conditionTitle(code));
}

/**
 * @param {unknown[]} names
 * @param {number} count
 */
function listNames(names, count) {
  const rest = count - NAMES_MAX;
  return joinNodes([...names.slice(0, NAMES_MAX), rest > 0 && `${rest} more`], " · ");
}

/**
 * Returns the parts of the status line: the server's problems, or else its headline.
 * @returns {StatusPart[]}
 */
export function statusParts() {
  /** @type {{ headline: Headline, problems: Group[] }} */
  const { headline, problems } = model.status;

  /** @type {StatusPart[]} */
  const parts = problems.map(({ count, conditions }) => {
    const [first] = conditions;
    return [first.severity, listNames(conditions.map(nameProblem), count), sectionOf(first)];
  });
  const silenced = allDevices().filter(isSilenced).map((device) => aboutDevice(device, SILENCED));
  if (silenced.length) parts.push(["warning", listNames(silenced, silenced.length), "home"]);

  if (!headline.tolerance) return [["error", headline.text, "boards"], ...parts];
  if (!parts.length) return [[headline.isHealthy ? "good" : "info", headline.text, "boards"]];
  return [...parts, [headline.quorum.spare ? "good" : "info", headline.tolerance, "boards"]];
}
