// The automations of an output: each as a sentence with its next change, and the form that changes it.

import { make, openWindow, sentence, tellDone, there } from "./dom.js";
import { house } from "./house.js";
import { digits, get, hello, post, write } from "./server.js";
import { capital, clock, dayOf, list } from "./words.js";

const GESTURES = { "short-press": "short press", "long-press": "long press", "double-press": "double press", change: "change" };

const nameOf = (id) => house.devices.get(id)?.name || id;

/** Splits the value of each key into its rule, and the parts before and after it. */
function automationsOf(device) {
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

const withUnit = (value, sensor) => `${value.replace("-", "−")} ${house.devices.get(sensor)?.unit || ""}`.trim();

/** `sunset-30m` is `30 min before sunset`. */
const timeWords = (time) => time.replace(/^(sunrise|sunset)([+-])(.+)$/, (_, event, sign, offset) => `${durationWords(offset)} ${sign === "-" ? "before" : "after"} ${event}`);
const durationWords = (time) => time.replace(/(\d+)(ms|h|m|s)/g, (_, count, unit) => `${count} ${unit === "m" ? "min" : unit} `).trim();
const dayWords = (days) => days.replace(/[a-z]+/g, capital).replaceAll("-", "–").replaceAll(",", ", ");

function ruleWords({ source, rule, threshold, windows }) {
  const option = (name) => rule.match(new RegExp(`(?:^| )${name} (\\S+)`))?.[1];
  if (windows) return `On ${list(windows.map(([, from, to, days]) => `from ${timeWords(from)} to ${timeWords(to)}${days ? ` (${dayWords(days)})` : ""}`))}`;
  if (threshold) {
    const [, side, start, end] = threshold;
    const minimum = (level) => option(`min-${level}`) && `${level} for at least ${durationWords(option(`min-${level}`))}`;
    return there([`On when ${nameOf(source)} is ${side} ${withUnit(start, source)}`, `off at ${withUnit(end, source)}`, minimum("on"), minimum("off")]).join(", ");
  }
  const level = /\binvert\b/.test(rule) ? "off" : "on";
  if (rule.startsWith("toggle")) return `Each ${GESTURES[option("on")] || "press"} of ${nameOf(source)} toggles it`;
  if (rule.startsWith("hold ")) return `On while ${nameOf(source)} is ${level}, and for ${durationWords(option("hold"))} after that`;
  return !rule || rule.startsWith("follow") ? `On while ${nameOf(source)} is ${level}` : `${nameOf(source)}: ${rule}`;
}

function nextWords({ source, isPaused, progress }) {
  if (isPaused) return "Paused";
  if (!progress) return "";
  const { wants, until, note } = progress;
  const at = source === "schedule" && until && new Date(until);
  const change = until && `${wants === "on" ? "off" : "on"} ${at ? `${dayOf(at).replace(/^To/, "to")} at ${clock(at)}` : `at ${withUnit(until, source)}`}`;
  // While a condition holds the output off, the rule's next change does not switch it.
  const isOverridden = note.startsWith("overridden");
  return there([note && capital(note), change && (!note || isOverridden) && `Next: ${change}`]).join(". ");
}

/** Checks a new value on the board, and writes it unless another client has changed the key. */
async function save(device, { source, key, text }, value) {
  const checked = await post("automation", { output: device.id, source, value });
  const { revision, value: stored } = await get("key", { key: digits(key) });
  if (stored !== text) throw new Error("This automation has just been changed elsewhere. Close this window and try again.");
  await post("change", { key: digits(key), revision, value: checked.value });
}

function editAutomation(device, automation) {
  const { source, key, text, gate, isPaused, threshold, windows } = automation;
  const [fields, error] = [[], make("p", { class: "error", role: "alert" })];
  const field = (label, value) => {
    const input = make("input", { id: `automation-${fields.length}`, value, autocomplete: "off", autocapitalize: "none", required: true });
    fields.push(make("label", { for: input.id }, label), input);
    return () => input.value.trim();
  };
  let rule;
  if (threshold) {
    const [, side, start, end, options] = threshold;
    const unit = house.devices.get(source)?.unit;
    const [on, off] = [[`On ${side}`, start], ["Off at", end]].map(([label, value]) => field(unit ? `${label} (${unit})` : label, value));
    rule = () => `${side} ${on().replaceAll(" ", "")} until ${off().replaceAll(" ", "")}${options}`;
  } else {
    const number = (at) => (windows.length > 1 ? ` (window ${at + 1})` : "");
    const rows = windows.map(([, from, to, days], at) => [field(`From${number(at)}`, from), field(`To${number(at)}`, to), field(`Days${number(at)}`, days || "daily")]);
    rule = () => rows.map(([from, to, days]) => `${from()} to ${to()} on ${days()}`).join("; ");
  }
  const submit = async (event) => {
    event.preventDefault();
    try {
      await save(device, automation, `${isPaused ? "paused " : ""}${rule()}${gate}`);
      window.close();
      tellDone(`Saved: ${device.name}`, () => write(digits(key), text).catch((refused) => tellDone(refused.message)));
    } catch (refused) {
      error.replaceChildren(...sentence(capital(refused.message)));
    }
  };
  const about = threshold ? nameOf(source) : "Times such as 18:00, sunrise or sunset-30m, in the board’s time zone. Days such as mon-fri.";
  const window = openWindow(device.name, about, make("form", { onsubmit: submit }, ...fields, error, make("button", { class: "main" }, "Save")));
}

export function automationList(device) {
  const item = (automation) => {
    const { rule, gate, isPaused, threshold, windows } = automation;
    const words = `${ruleWords(automation)}${gate.replace(/^ while (.+) (\S+)$/i, (_, id, level) => `, but only while ${nameOf(id)} is ${level}`)}.`;
    const error = make("p", { class: "error", role: "alert" });
    const pause = () => save(device, automation, `${isPaused ? "" : "paused "}${rule}${gate}`).catch((refused) => error.replaceChildren(...sentence(capital(refused.message))));
    const button = (text, onclick) => make("button", { onclick, "aria-label": `${text}: ${words}` }, text);
    const buttons = [button(isPaused ? "Resume" : "Pause", pause), (threshold || windows) && button("Change", () => editAutomation(device, automation))];
    return make("li", {}, make("p", {}, words), make("p", { class: "about" }, nextWords(automation)), !hello.limits.readOnly && make("p", { class: "buttons" }, buttons), error);
  };
  const items = automationsOf(device).map(item);
  return make("ul", { class: "automations", "aria-label": "Automations", hidden: !items.length }, ...items);
}
