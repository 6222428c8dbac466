// Describes and removes an output's stored combine mode.

import { deviceNotice } from "./device.js";
import { bidi, el } from "./dom.js";
import { openForm } from "./forms.js";
import { sendEdit } from "./rules.js";
import { model } from "./state.js";

/** @import { Device } from "./priorities.js" */

const MODES = new Map([
  ["all", "on only while every rule wants on"],
  ["latest", "the rule that changed last decides"],
]);

/**
 * Describes the output's mode. Returns null if it is on while any rule wants that.
 * @param {Device} device
 */
export function describeCombine({ combine, rules, progress = {} }) {
  if (combine === "any" || (rules && combine === undefined)) return null;

  if (combine === undefined) {
    const hasSeveralRules = Object.keys(progress).length > 1;
    return hasSeveralRules ? `The rules are not combined, so ${MODES.get("latest")}.` : null;
  }

  const meaning = MODES.get(combine);
  return [bidi`The rules combine with “${combine}”`, meaning && `: ${meaning}`, "."];
}

/** @param {Device} device */
export function confirmModeRemoval(device) {
  const shown = { source: "combine", value: device.combine ?? "", fields: null };
  openForm({
    heading() {
      const hasChanged = model.devices.get(device.id)?.combine !== device.combine;
      const notice = deviceNotice(device.id) || (hasChanged && "The mode has just changed.");
      return { title: "Remove this mode?", subtitle: describeCombine(device), notice };
    },
    fields: [el("p", {}, bidi`${device.name} may switch on immediately.`)],
    action: "Remove",
    async submit() {
      await sendEdit(device, "remove", shown);
    },
  });
}
