// Renders conditions: the problems and notices that `solder status` reports.

import { bidi, el, icon, isolate, prose } from "./dom.js";
import { capitalize } from "./format.js";

/** Most codes read well as a title, such as `disk-full`. These are the exceptions. */
const CONDITION_TITLES = {
  __proto__: null,
  "alarm-nospace": "Database quota exceeded",
  "alarm-corrupt": "Data is corrupt",
  "card-wear": "SD card wear",
  "force-new-cluster-set": "Recovery flag still set",
  "limit-broken": "Limit cannot work",
  "limit-unknown": "Limit cannot be checked",
  "not-replaced": "Board not replaced",
  "other-data-dir": "Second data directory",
  "output-blocked": "Output stays off",
  "sending-store": "Sending a snapshot",
  "switch-disarmed": "Alarm disarmed",
  "thermostat-overridden": "Kept on despite its rules",
  forming: "Cluster is forming",
  other: "Needs attention",
};

export const conditionTitle = (code) => CONDITION_TITLES[code] || capitalize(code.replaceAll("-", " ").replace(/\b(https?|mqtt|url)\b/g, (word) => word.toUpperCase()));

const asSentence = (text) => prose(capitalize(text).replace(/[^.?!]$/, "$&."));

/** Longer details are collapsed, so that the fix is visible on a phone. */
const DETAILS_CHARS_MAX = 120;

/** The conditions whose details the user has expanded. A condition is rendered again whenever its text changes. */
const expandedConditions = {};

const collapsedDetails = (id, text) => el("details", { open: expandedConditions[id], ontoggle: ({ target }) => (expandedConditions[id] = target.open) }, el("summary", {}, "Details"), text);

function conditionBox(code, severity, title, details, advice, collapsed) {
  const heading = el("h3", {}, title, el("span", { class: "pill" }, capitalize(severity)));
  return el("div", { class: "condition", "data-code": code, "data-severity": severity }, icon(severity), heading, details && el("p", {}, details), advice && el("p", {}, advice), collapsed);
}

export function conditionView({ code, severity, subject, details, fix, namesSubject = false }) {
  const collapsed = fix && details.length > DETAILS_CHARS_MAX && collapsedDetails(`${code} ${subject}`, asSentence(details));
  return conditionBox(code, severity, [conditionTitle(code), namesSubject && bidi` (${subject})`], !collapsed && asSentence(details), fix && asSentence(fix), collapsed);
}

/** A failed `solder render` or mirror. Any client can write the message, so backticks in it do not mark commands. */
export const taskFailureView = ({ host, task, why }) => conditionBox("task-failed", "error", bidi`Task failed: ${task}`, isolate(why), bidi`Check the command’s log on ${host}.`);

/** A singleton that runs nowhere. The details quote a program's output, so backticks in them do not mark commands. */
export const singletonView = ({ code, severity, subject, details, fix }) => conditionBox(code, severity, isolate(subject), isolate(capitalize(details)), asSentence(fix));

export const conditionAdvice = ({ fix }) => asSentence(fix);
