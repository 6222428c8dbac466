// The state of boards, devices and services. Only events from the server change it: there are no optimistic updates.

import { classLabels } from "./classes.js";
import { bidi } from "./dom.js";
import { byText, capitalize, parseTime, roundValue } from "./format.js";

export const model = {
  /** By member ID. */
  boards: new Map(),
  cluster: { conditions: [], hasLeader: true },
  /** By `board/name`. */
  devices: new Map(),
  /** The conditions of outputs that have rules but do not exist, by `board/name`. */
  missingOutputs: new Map(),
  /** The waiting commands that no output shows, such as those for free lines or unknown devices, by `board/name`. */
  strayCommands: new Map(),
  /** The simulated lines of each board. */
  lines: new Map(),
  /** By service, then by `board/id`. */
  services: new Map(),
  /** The conditions of singletons that are not known to run. */
  downSingletons: [],
  /** Failed rendered files and mirrors. */
  taskFailures: [],
  /** The time of the last event, while the connection is lost. */
  disconnectedAt: null,
  /** The error for each section that this browser may not read. */
  denied: {},
};

const EVENT_HANDLERS = {
  __proto__: null,
  boards({ cluster, ids, changed }) {
    model.cluster = cluster;
    for (const board of changed) {
      // A new leader does not know yet which boards are online, so keep the previous state.
      if (board.state === "awaited") board.state = model.boards.get(board.id)?.state ?? board.state;
      model.boards.set(board.id, board);
    }
    for (const id of model.boards.keys()) if (!ids.includes(id)) model.boards.delete(id);
  },

  devices({ all, items }) {
    if (all) {
      model.devices.clear();
      model.missingOutputs.clear();
      model.strayCommands.clear();
      model.lines.clear();
      delete model.denied.devices;
    }
    for (const { board, name, device, lines, isSwitchable, conditions, waiting, storedRules = [], enforcedConditions } of items) {
      const id = `${board}/${name}`;
      if (!device && conditions?.length) model.missingOutputs.set(id, conditions);
      else model.missingOutputs.delete(id);
      if (waiting && device?.kind !== "output") model.strayCommands.set(id, { id, board, name, ...waiting });
      else model.strayCommands.delete(id);
      if (lines) model.lines.set(board, lines);
      else if (device) model.devices.set(id, parseDevice(id, board, name, { ...device, isSwitchable, conditions, storedRules, enforcedConditions }));
      else model.devices.delete(id);
    }
  },

  services({ all, items }) {
    if (all) {
      model.services.clear();
      delete model.denied.services;
    }
    // After a downgrade, the server sends neither an ID nor a name.
    for (const { service, board, id = service, instance } of items) {
      if (!model.services.has(service)) model.services.set(service, new Map());
      const instances = model.services.get(service);
      if (instance) instances.set(`${board}/${id}`, { name: service, ...instance, service, board, id });
      else instances.delete(`${board}/${id}`);
      if (!instances.size) model.services.delete(service);
    }
  },

  /** A new stream mentions singletons only if some are down. */
  hello() {
    model.downSingletons = [];
  },

  singletons(conditions) {
    model.downSingletons = conditions;
  },

  troubles(all) {
    model.taskFailures = all;
  },

  denied({ show, why }) {
    model.denied[show] = why;
    if (show === "services") model.services.clear();
  },
};

export const applyEvent = (name, data) => EVENT_HANDLERS[name]?.(data);

/** Adds the fields that the UI displays. Without a label, a device has its configured name, and its board is its room. */
function parseDevice(id, board, key, device) {
  const { name, room, picture, favourite } = device.label || {};
  const number = parseFloat(device.state);
  // When a device's program fails, the state stays known, and the error is the reason why `wanted` was not reached.
  const isStuck = device.health === "healthy" && device.reason && device.reason === device.wanted?.why;
  return {
    reason: "",
    unit: "",
    by: "",
    ...device,
    id,
    board,
    key,
    // A sensor that awaits a value is unknown, but has not failed.
    health: isStuck ? "failed" : device.awaits_value && device.health === "failed" ? "healthy" : device.health,
    name: name || capitalize(key),
    room: room || capitalize(board),
    picture: picture || "",
    favourite: Boolean(favourite) && device.kind === "output",
    since: parseTime(device.since),
    isKnown: device.state !== "unknown",
    isOn: device.kind !== "sensor" && (device.state === "on" || (device.state.endsWith("%") && number > 0)),
    level: device.state === "on" ? 100 : number || 0,
  };
}

export const allDevices = () => [...model.devices.values()];

export const isAlerting = (device) => Boolean(device.alert) && device.isOn;

export const deviceName = (id) => model.devices.get(id)?.name || id;

/** The labels for on and off, by the device's icon. */
const STATE_LABELS = { __proto__: null, blinds: ["Down", "Up"], door: ["Open", "Closed"], motion: ["Motion", "No motion"], button: ["Pressed", "Released"] };

/** `On`, `60 %` or `Closed`. */
export function stateLabel(device) {
  const { picture, state } = device;
  const [on, off] = STATE_LABELS[picture] || classLabels(device) || ["On", "Off"];
  const labels = { on: device.alert ? "Alert" : on, "100%": on, off, "0%": off, unknown: "Unknown" };
  return labels[state] || (state.endsWith("%") ? `${roundValue(state.slice(0, -1))} %` : roundValue(state, device));
}

/** Only devices that use power while they are on are highlighted. Lowered blinds are not. */
export const usesPower = ({ kind, picture }) => kind === "output" && !STATE_LABELS[picture];

export const allBoards = () => [...model.boards.values()].sort(byText(({ name }) => name));

export const boardNames = (state) => allBoards().filter((board) => board.state === state).map(({ name }) => name);

/** The server calls an offline board `away`. */
export const isOffline = (name) => [...model.boards.values()].some((board) => board.name === name && board.state === "away");

/** Whether a device's state may be out of date. Its report outlives an offline board by a minute, so check the board too. */
export const isOutdated = (device) => Boolean(model.disconnectedAt) || device.health === "away" || isOffline(device.board);

/** Counts the voters. `spare` is how many more can fail, and is negative without a quorum. */
export function quorum() {
  const voters = allBoards().filter(({ role }) => role !== "learner");
  const online = voters.filter(({ state }) => state !== "away");
  const needed = Math.floor(voters.length / 2) + 1;
  // A stale board still votes, but it cannot replace a board that fails.
  const current = online.filter(({ isStale }) => !isStale).length;
  return { voters: voters.length, online: online.length, needed, spare: online.length < needed ? online.length - needed : Math.max(current - needed, 0) };
}

export const findCondition = (code) => model.cluster.conditions.find((condition) => condition.code === code);

export const hasQuorum = () => model.cluster.hasLeader && quorum().spare >= 0 && !findCondition("no-quorum");

/** `healthy`, `drained` or `down`. The reason of a drain may be empty. */
export function instanceState({ board, healthy, drained, singleton }) {
  if (typeof drained === "string") return "drained";
  // Without a leader, the server probes the instances, and clients get those that respond.
  const isProbed = !model.cluster.hasLeader && !singleton;
  return healthy && (isProbed || !isOffline(board)) ? "healthy" : "down";
}

/** One healthy instance is enough. A service whose instances are all drained is not a failure. */
function serviceState(instances) {
  const states = instances.map(instanceState);
  if (states.includes("healthy")) return "healthy";
  return states.includes("down") ? "down" : "drained";
}

/** Each service's key, typed name, state and instances. */
export function allServices() {
  return [...model.services].map(([key, byId]) => {
    const instances = [...byId.values()];
    return { key, name: instances[0].name, state: serviceState(instances), instances };
  });
}

/** The names of the services and singletons that are down. */
export function downServiceNames() {
  const services = allServices().filter(({ state }) => state === "down");
  return [...services.map(({ name }) => name), ...model.downSingletons.map(({ subject }) => subject)];
}

/** The conditions that belong to no board, device or service. Those of a missing output name it in their details. */
export function clusterConditions() {
  const ofOutputs = [...model.missingOutputs].flatMap(([id, conditions]) => conditions.map((condition) => ({ ...condition, details: `output ${id}: ${condition.details}` })));
  return [...model.cluster.conditions, ...ofOutputs];
}

const needsAttention = (conditions) => (conditions || []).some(({ severity }) => severity !== "info");

/** The section that shows a warning or an error, or null if `solder status` would report none. */
export function problemSection() {
  const hasBoardProblem = allBoards().some(({ state, conditions }) => state === "away" || needsAttention(conditions));
  if (!hasQuorum() || hasBoardProblem || needsAttention(clusterConditions()) || model.taskFailures.length) return "boards";
  if (allDevices().some(({ health, conditions }) => health === "failed" || needsAttention(conditions))) return "home";
  const isInstanceDown = allServices().some(({ instances }) => instances.some((instance) => instanceState(instance) === "down"));
  return isInstanceDown || model.downSingletons.length ? "services" : null;
}

/** The first words of a headline, as in `solder status`. */
export function verdict() {
  if (problemSection()) return "Needs attention";
  return boardNames("awaited").length ? "Connecting" : "Healthy";
}

/** Describes what caused a device's state. `by` is the cause as stored in the device's report and history. */
export function describeCause(by, board) {
  if (!by || by === "the start of its board") return "";
  if (by === "rule longest-on") return "at its longest-on limit";
  if (by === "rule rest") return "to rest";
  if (by === "rule failsafe") return bidi`because ${board} was cut off`;
  const [, kind, id] = by.match(/^(access|user|wire from|threshold on|interlock with) (.+)/s) || [];
  if (!kind || kind === "access" || kind === "user") return bidi`by ${id || by}`;
  const name = model.devices.get(id.includes("/") ? id : `${board}/${id}`)?.name || id;
  return kind === "interlock with" ? bidi`because ${name} turned on` : bidi`by ${name}`;
}
