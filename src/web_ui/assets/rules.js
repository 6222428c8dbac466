// The forms that add a schedule or a thermostat to an output, and that remove a rule.

import { chooseCombine } from "./combine.js";
import { bidi, labelled, textInput } from "./dom.js";
import { openForm, selectInput } from "./forms.js";
import { apiGet, apiPost, toHex } from "./server.js";
import { allDevices } from "./state.js";

/** @import { Device } from "./priorities.js" */

const CONFLICT = "Another client changed this automation. Close this dialog and try again.";

/**
 * Validates a new rule and stores it. It never replaces a rule, which may have conditions.
 * @param {Device} device
 * @param {string} source A sensor's ID, or `schedule`.
 * @param {string} value
 * @returns {Promise<boolean>} False if the user has cancelled.
 */
async function addRule(device, source, value) {
  const checked = await apiPost("automation", { output: device.id, source, value });

  const suffix = source === "schedule" ? source : `wire/${source}`;
  const key = toHex(`devices/${device.id}/${suffix}`);
  const stored = await apiGet("key", { key });
  if (!stored.isGone) throw new Error(CONFLICT);

  // The mode comes first, so that the new rule never runs under a mode that nobody chose.
  if (checked.needs_combine && !(await chooseCombine(device))) return false;

  await apiPost("change", { key, revision: 0, value: checked.value });
  return true;
}

/** @param {Device} device */
export function openScheduleForm(device) {
  const from = textInput({ id: "schedule-from", required: true });
  const to = textInput({ id: "schedule-to", required: true });
  const days = textInput({ id: "schedule-days", required: true, value: "daily" });

  openForm({
    title: "Add a schedule",
    subtitle:
      "Enter times such as 18:00, sunrise or sunset-30m, in the board’s time zone, " +
      "and days such as mon-fri.",
    fields: [labelled("From", from), labelled("To", to), labelled("Days", days)],
    action: "Save",
    submit() {
      const rule = `${from.value.trim()} to ${to.value.trim()} on ${days.value.trim()}`;
      return addRule(device, "schedule", rule);
    },
  });
}

/**
 * Lists the sensors for a new thermostat. An output has at most one threshold for each sensor.
 * @param {Device} device
 * @returns {Device[]}
 */
export function unusedSensors(device) {
  const sensors = allDevices().filter(({ kind, counter }) => kind === "sensor" && !counter);
  return sensors.filter(({ id }) => !(id in device.wires));
}

/**
 * @param {Device} sensor
 * @returns {[string, string]}
 */
function sensorOption({ id, name, room, unit }) {
  const text = `${name}, ${room}`;
  return [id, unit ? `${text} (${unit})` : text];
}

/** @param {Device} device */
export function openThermostatForm(device) {
  const sensor = selectInput("thermostat-sensor", unusedSensors(device).map(sensorOption));
  const side = selectInput("thermostat-side", [
    ["below", "Heating"],
    ["above", "Cooling"],
  ]);

  // These are text fields, because the numeric keyboard of iOS has no minus sign.
  const start = textInput({ id: "thermostat-start", required: true });
  const end = textInput({ id: "thermostat-end", required: true });

  const startLabel = new Text("On below");
  side.addEventListener("change", () => {
    startLabel.data = `On ${side.value}`;
  });

  openForm({
    title: "Add a thermostat",
    subtitle: bidi`Leave a gap between the two values, so that ${device.name} switches less often.`,
    fields: [
      labelled("Sensor", sensor),
      labelled("Mode", side),
      labelled(startLabel, start),
      labelled("Off at", end),
    ],
    action: "Save",
    submit() {
      const startValue = start.value.replaceAll(" ", "");
      const endValue = end.value.replaceAll(" ", "");
      return addRule(device, sensor.value, `${side.value} ${startValue} until ${endValue}`);
    },
  });
}

/**
 * Removes a rule after a confirmation, unless another client has changed it.
 * @param {{ key: string, text: string }} rule The rule's key, and its value as it was displayed.
 * @param {string} description
 */
export function confirmRemoval(rule, description) {
  openForm({
    title: "Remove this automation?",
    subtitle: description,
    action: "Remove",
    async submit() {
      const key = toHex(rule.key);
      const stored = await apiGet("key", { key });
      if (stored.value !== rule.text) throw new Error(CONFLICT);

      await apiPost("delete", { key, revision: stored.revision });
    },
  });
}
