// An output's automations: a description of each with its next change, and the form that edits it.

import { bidi, buttonRow, compact, el, errorLine, isolate, labelled, mutedLine, openDialog, showError, showToast, submitForm, textInput } from "./dom.js";
import { capitalize, formatDay, formatTime } from "./format.js";
import { describeLevel, describeRuleGates, withUnit } from "./gates.js";
import { mayIgnoreRule } from "./priorities.js";
import { confirmRemoval } from "./rules.js";
import { apiGet, apiPost, session, toHex, writeKey } from "./server.js";
import { deviceName, model } from "./state.js";

/** Parses each automation's value, which has the form `[paused] RULE [while CONDITION]...`. The last part is the `gate`. */
function parseAutomations(device) {
  const texts = [...Object.entries(device.wires), ...(typeof device.schedule === "string" ? [["schedule", device.schedule]] : [])];
  return texts.map(([source, text]) => {
    const [, paused, rule, gate = ""] = text.trim().match(/^(paused\s*)?(.*?)( while .*)?$/is);
    const key = `devices/${device.id}/${source === "schedule" ? source : `wire/${source}`}`;
    const threshold = source !== "schedule" && rule.toLowerCase().match(/^(below|above) (\S+) until (\S+)(.*)$/);
    const windows = source === "schedule" && rule.split(";").map((window) => window.trim().match(/^(.+?) to (.+?)(?: on (.+))?$/i));
    const progress = device.progress?.[source];
    return { source, key, text, rule, gate, isPaused: Boolean(paused), threshold, windows: windows && windows.every(Boolean) && windows, progress };
  });
}

/** Turns `sunset-30m` into `30 min before sunset`. */
const describeTime = (time) => time.replace(/^(sunrise|sunset)([+-])(.+)$/, (_, event, sign, offset) => `${describeDuration(offset)} ${sign === "-" ? "before" : "after"} ${event}`);
const describeDuration = (time) => time.replace(/(\d+)(ms|h|m|s)/g, (_, count, unit) => `${count} ${unit === "m" ? "min" : unit} `).trim();
const describeDays = (days) => days.replace(/[a-z]+/g, capitalize).replaceAll("-", "–").replaceAll(",", ", ");

function describeRule({ source, rule, threshold, windows }) {
  const option = (name) => rule.match(new RegExp(`(?:^| )${name} (\\S+)`))?.[1];
  const name = deviceName(source);
  if (windows) return `On ${windows.map(([, from, to, days]) => `from ${describeTime(from)} to ${describeTime(to)}${days ? ` (${describeDays(days)})` : ""}`).join(" and ")}`;
  if (threshold) {
    const [, side, start, end] = threshold;
    const minimum = (level) => option(`min-${level}`) && `, ${level} for at least ${describeDuration(option(`min-${level}`))}`;
    return [bidi`On when ${name} is ${side} ${withUnit(start, source)}, off at ${withUnit(end, source)}`, minimum("on"), minimum("off")];
  }
  const level = /\binvert\b/.test(rule) ? "off" : "on";
  if (rule.startsWith("toggle")) return bidi`Toggles on each ${option("on")?.replace("-", " ") || "press"} of ${name}`;
  if (rule.startsWith("set ")) {
    const gesture = rule.match(/ on (\S*press|change)/)?.[1].replace("-", " ") || "press";
    return bidi`Switches to ${option("set")} at each ${gesture} of ${name}`;
  }
  if (rule.startsWith("hold ")) return bidi`On while ${describeLevel(source, level)}, and for ${describeDuration(option("hold"))} after that`;
  return !rule || rule.startsWith("follow") ? bidi`On while ${describeLevel(source, level)}` : bidi`${name}: ${rule}`;
}

function describeNextChange(device, { source, isPaused, progress }) {
  if (isPaused) return "Paused";
  if (!progress) return "";
  const { wants, until, note } = progress;
  const at = source === "schedule" && until && new Date(until);
  const change = until && `${wants === "on" ? "off" : "on"} ${at ? `${formatDay(at).replace(/^To/, "to")} at ${formatTime(at)}` : `at ${withUnit(until, source)}`}`;
  // An override ends at the rule's next change. With any other note, that change would not switch the output.
  const isOverridden = note.startsWith("overridden");
  return compact([note && capitalize(note), change && (!note || isOverridden) && `${mayIgnoreRule(device) ? "This rule wants" : "Next:"} ${change}`]).join(". ");
}

/** Validates a new value on the board, and writes it unless another client has changed the key. */
async function saveAutomation(device, { source, key, text }, value) {
  const checked = await apiPost("automation", { output: device.id, source, value });
  const { revision, value: stored } = await apiGet("key", { key: toHex(key) });
  if (stored !== text) throw new Error("Another client changed this automation. Close this dialog and try again.");
  await apiPost("change", { key: toHex(key), revision, value: checked.value });
}

function openAutomationEditor(device, automation) {
  const { source, key, text, gate, isPaused, threshold, windows } = automation;
  const fields = [];
  // Adds a field, and returns a function that reads its value.
  const field = (label, value) => {
    const input = textInput({ id: `automation-${fields.length}`, value, required: true });
    fields.push(labelled(label, input));
    return () => input.value.trim();
  };
  let rule;
  if (threshold) {
    const [, side, start, end, options] = threshold;
    const unit = model.devices.get(source)?.unit;
    const [on, off] = [[`On ${side}`, start], ["Off at", end]].map(([label, value]) => field([label, unit && bidi` (${unit})`], value));
    rule = () => `${side} ${on().replaceAll(" ", "")} until ${off().replaceAll(" ", "")}${options}`;
  } else {
    const suffix = (index) => (windows.length > 1 ? ` (window ${index + 1})` : "");
    const rows = windows.map(([, from, to, days], index) => [field(`From${suffix(index)}`, from), field(`To${suffix(index)}`, to), field(`Days${suffix(index)}`, days || "daily")]);
    rule = () => rows.map(([from, to, days]) => `${from()} to ${to()} on ${days()}`).join("; ");
  }
  const save = async () => {
    await saveAutomation(device, automation, `${isPaused ? "paused " : ""}${rule()}${gate}`);
    dialog.close();
    showToast(bidi`Saved ${device.name}`, () => writeKey(key, text));
  };
  const subtitle = threshold ? isolate(deviceName(source)) : "Enter times such as 18:00, sunrise or sunset-30m, in the board’s time zone, and days such as mon-fri.";
  const dialog = openDialog(device.name, subtitle, submitForm("Save", save, fields));
}

export function automationList(device) {
  const item = (automation) => {
    const { rule, gate, isPaused, threshold, windows } = automation;
    const description = el("p", {}, describeRule(automation), describeRuleGates(gate), ".");
    const message = errorLine();
    const togglePause = () => saveAutomation(device, automation, `${isPaused ? "" : "paused "}${rule}${gate}`).catch((error) => showError(message, error));
    const button = (text, onclick) => el("button", { onclick, "aria-label": `${text}: ${description.textContent}` }, text);
    const buttons = [button(isPaused ? "Resume" : "Pause", togglePause), (threshold || windows) && button("Edit", () => openAutomationEditor(device, automation))];
    buttons.push(button("Remove", () => confirmRemoval(automation, description.textContent)));
    return el("li", {}, description, mutedLine(describeNextChange(device, automation)), !session.limits.readOnly && buttonRow(buttons), message);
  };
  const items = parseAutomations(device).map(item);
  return el("ul", { class: "automations", "aria-label": "Automations", hidden: !items.length }, items);
}
