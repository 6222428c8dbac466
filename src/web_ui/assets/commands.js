// Sends commands to devices, and remembers the last command of each. The last command wins.

import { scheduleRender } from "./render.js";
import { apiAction, apiPost, requireCurrent } from "./server.js";
import { isOutdated, model } from "./state.js";

/** @import { Device } from "./priorities.js" */

/** @typedef {Pick<Device, "id" | "board" | "key">} Target */
/** @typedef {{ error?: string, overtaken?: boolean }} Response */

/** Within this time, repeating a command that is still in flight does nothing. */
const REPEAT_MS = 1000;

/** A command waits this long for the response to the previous command. */
const TURN_TIMEOUT_MS = 1000;
const TICKET_TIMEOUT_MS = 3000;

/** How long the result of a command can take. A device can be a slow program. */
const RESULT_TIMEOUT_MS = 90000;

/** A command that has crossed another command is sent again within this time. */
const OVERTAKEN_RETRY_MS = 1000;

/** A board reports a command's effect shortly after its response. */
const REPORT_DELAY_MS = 1000;

/** A slider or a field keeps the user's value until it is reported, but at most this long. */
const REPORT_TIMEOUT_MS = 3000;

/** @type {Map<string, Command>} By device ID. */
const lastCommands = new Map();

class Command {
  /**
   * @param {Target} target
   * @param {string} value
   * @param {"now" | "back"} when
   */
  constructor({ id, board, key }, value, when) {
    this.id = id;
    this.request = { board, name: key, value, when };
    /** @type {Promise<Response> | undefined} The device's last request, until its response. */
    this.inFlight = lastCommands.get(id)?.inFlight;

    this.tappedAtMs = Date.now();
    this.respondedAtMs = Infinity;
    this.isReported = false;
    this.error = "";
    /** The device's limit and state that `error` is about. */
    this.failedWith = { limit: "", state: "" };

    lastCommands.set(id, this);
    this.result = this.run();
  }

  get isReplaced() {
    return lastCommands.get(this.id) !== this;
  }

  /** Negative until the response. */
  get sinceResponseMs() {
    return Date.now() - this.respondedAtMs;
  }

  async run() {
    const response = await this.deliver().catch((error) => ({ error: error.message }));
    this.respondedAtMs = Date.now();
    this.error = response.error?.replace(`${this.id}: `, "") ?? "";
    this.failedWith.limit = describeLimit(model.devices.get(this.id));
    scheduleRender();
    return this.error;
  }

  /**
   * Sends the command with a ticket, so that it cannot undo a later command if it is delayed.
   * @returns {Promise<Response>}
   */
  async deliver() {
    requireCurrent();
    const deadlineMs = this.tappedAtMs + TURN_TIMEOUT_MS + TICKET_TIMEOUT_MS;
    const hasTurn = await this.waitForTurn();

    const retryUntilMs = Date.now() + OVERTAKEN_RETRY_MS;
    for (;;) {
      const { ticket } = JSON.parse(await apiAction("ticket", TICKET_TIMEOUT_MS));
      if (this.isReplaced) return {};
      // The timeouts do not run while a phone sleeps.
      if (Date.now() > deadlineMs) return { error: "The command was delayed, so it was not sent." };

      const response = await this.post({ "Solder-Ticket": ticket });
      if (!response.overtaken || this.isReplaced) return response;

      // Neither a flood of other commands nor this browser's slow "on" may keep an output on.
      const mayRetry = Date.now() < retryUntilMs;
      if (this.request.value.startsWith("off") && (mayRetry || !hasTurn)) return this.post({});
      if (!mayRetry) return response;
    }
  }

  /** Returns false if the previous command still has no response. */
  waitForTurn() {
    const response = Promise.allSettled([this.inFlight]).then(() => true);
    const timeout = new Promise((resolve) => setTimeout(resolve, TURN_TIMEOUT_MS, false));
    return Promise.race([response, timeout]);
  }

  /**
   * @param {Record<string, string>} headers
   * @returns {Promise<Response>}
   */
  post(headers) {
    // Locking the phone just after a tap must not lose the command.
    const options = { headers, timeoutMs: RESULT_TIMEOUT_MS, wasCurrent: true };
    const response = apiPost("device", this.request, options);
    this.inFlight = response;
    return response;
  }
}

/**
 * Returns the error, or "" if there is none.
 * @param {Target} target
 * @param {string} value
 * @param {"now" | "back"} [when] With `back`, the command waits for an offline board.
 * @returns {Promise<string>}
 */
export function sendCommand(target, value, when = "now") {
  scheduleRender();

  // A double tap must not pulse a garage door twice.
  const last = lastCommands.get(target.id);
  const isRecent = last && last.sinceResponseMs < 0 && Date.now() - last.tappedAtMs < REPEAT_MS;
  if (isRecent && last.request.value === value) return last.result;
  return new Command(target, value, when).result;
}

/**
 * A command is complete once the device has no pending level. That event can follow the response.
 * @param {Device} device
 */
export function isBusy({ id, wanted }) {
  const command = lastCommands.get(id);
  if (!command || command.error) return false;

  const awaitsReport = Boolean(wanted) && command.request.when === "now";
  return command.sinceResponseMs < (awaitsReport ? REPORT_DELAY_MS : 0);
}

/**
 * Returns whether the last command is an "on" whose effect the page may not show yet.
 * @param {Device} device
 */
export function isSwitchingOn({ id }) {
  const command = lastCommands.get(id);
  if (!command || command.error) return false;

  return command.request.value === "on" && command.sinceResponseMs < REPORT_DELAY_MS;
}

/** @param {string} text */
export function toNumber(text) {
  return text === "off" ? 0 : parseFloat(text.replace(",", "."));
}

/**
 * Returns the number or the level that the user has just entered, until the device reports it.
 * @param {Device} device
 */
export function pendingValue({ id, level }) {
  const command = lastCommands.get(id);
  if (!command || command.error || command.sinceResponseMs > REPORT_TIMEOUT_MS) return null;

  const number = toNumber(command.request.value);
  command.isReported ||= command.sinceResponseMs >= 0 && number === level;
  return command.isReported || Number.isNaN(number) ? null : command.request.value;
}

/** @param {Device | undefined} device */
function describeLimit(device) {
  return JSON.stringify([device?.limit, device?.control?.limits]);
}

/**
 * Returns the error of the device's last command, until the device changes or is reachable again.
 * @param {Device} device
 */
export function commandError(device) {
  const command = lastCommands.get(device.id);
  if (!command?.error) return "";

  const { failedWith } = command;
  const state = JSON.stringify([device.state, device.since, device.control, isOutdated(device)]);
  // A change that the failed command itself has caused does not count.
  if (isOutdated(device) || command.sinceResponseMs < REPORT_DELAY_MS) failedWith.state = state;
  if (failedWith.state === state && failedWith.limit === describeLimit(device)) {
    return command.error;
  }

  lastCommands.delete(device.id);
  return "";
}
