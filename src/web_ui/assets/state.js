// The model, from which every view and dialog is drawn. Only the server changes it: there are no optimistic updates.

import { classLabels } from "./classes.js";
import { bidi } from "./dom.js";
import { byText, capitalize, parseTime } from "./format.js";

/** The status until the first event. */
const NO_STATUS = { headline: { text: "Connecting…", quorum: {} }, problems: [], offlineBoards: [] };

export const model = {
  /** By member ID. */
  boards: new Map(),
  cluster: { conditions: [], hasLeader: true },
  /** What `solder status` shows. The server's `board_feed.rs` defines it. */
  status: NO_STATUS,
  /** By `board/name`. */
  devices: new Map(),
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
  /** What the views have loaded, such as keys, tokens and histories. See `queries.js`. */
  queries: new Map(),
  /** These count the events after which queries are loaded again. */
  streamCount: 0,
  keyChanges: 0,
  tokenChanges: 0,
  /** @type {Date | null} When all this was last known to be current. Null while it is. See `stream.js`. */
  outdatedSince: new Date(),
  /** The stream has failed or is silent. Otherwise outdated data is about to be replaced. */
  isUnreachable: false,
  /** Why the server has ended the stream. */
  streamError: "",
  /** The error for each section that this browser may not read. */
  denied: {},
};

const EVENT_HANDLERS = {
  __proto__: null,
  boards({ cluster, ids, changed, status }) {
    model.cluster = cluster;
    model.status = status;
    for (const board of changed) model.boards.set(board.id, board);
    for (const id of model.boards.keys()) if (!ids.includes(id)) model.boards.delete(id);
  },

  devices({ all, items }) {
    if (all) {
      model.devices.clear();
      model.strayCommands.clear();
      model.lines.clear();
      delete model.denied.devices;
    }
    for (const { board, name, device, shown, lines, isSwitchable, conditions, waiting, storedRules = [], enforcedConditions } of items) {
      const id = `${board}/${name}`;
      if (waiting && device?.kind !== "output") model.strayCommands.set(id, { id, board, name, ...waiting });
      else model.strayCommands.delete(id);
      if (lines) model.lines.set(board, lines);
      else if (device) model.devices.set(id, parseDevice(id, board, name, { ...device, ...shown, isSwitchable, conditions, storedRules, enforcedConditions }));
      else model.devices.delete(id);
    }
  },

  services({ all, items }) {
    if (all) {
      model.services.clear();
      delete model.denied.services;
    }
    for (const { service, board, id, instance, ...shown } of items) {
      if (!model.services.has(service)) model.services.set(service, new Map());
      const instances = model.services.get(service);
      if (instance) instances.set(`${board}/${id}`, { ...instance, ...shown, service, board, id });
      else instances.delete(`${board}/${id}`);
      if (!instances.size) model.services.delete(service);
    }
  },

  /** A new stream mentions singletons only if some are down, and task failures only if this browser may read them. */
  hello() {
    model.downSingletons = [];
    model.taskFailures = [];
  },

  keys() {
    model.keyChanges++;
  },

  tokens() {
    model.tokenChanges++;
  },

  trouble({ why }) {
    model.streamError = why;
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
    if (show === "devices") for (const part of [model.devices, model.strayCommands, model.lines]) part.clear();
  },
};

export const applyEvent = (name, data) => EVENT_HANDLERS[name]?.(data);

/** Adds the fields that the UI displays. Without a label, a device has its configured name, and its board is its room. */
function parseDevice(id, board, key, device) {
  const { name, room, picture, favourite } = device.label || {};
  const number = parseFloat(device.state);
  return {
    reason: "",
    unit: "",
    rounded: device.state,
    ...device,
    id,
    board,
    key,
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
  const { picture, state, rounded } = device;
  const [on, off] = STATE_LABELS[picture] || classLabels(device) || ["On", "Off"];
  const labels = { on: device.alert ? "Alert" : on, "100%": on, off, "0%": off, unknown: "Unknown" };
  return labels[state] || rounded.replace(/%$/, " %");
}

/** Only devices that use power while they are on are highlighted. Lowered blinds are not. */
export const usesPower = ({ kind, picture }) => kind === "output" && !STATE_LABELS[picture];

export const allBoards = () => [...model.boards.values()].sort(byText(({ name }) => name));

export const isOffline = (name) => model.status.offlineBoards.includes(name);

/** Whether a device's state may be out of date. Its report outlives an offline board by a minute, so check the board too. */
export const isOutdated = (device) => Boolean(model.outdatedSince) || device.health === "away" || isOffline(device.board);

/** Whether the board that serves the web UI may lack the cluster's latest changes. */
export const isCutOff = () => !model.cluster.hasLeader || allBoards().some(({ isHere, isStale }) => isHere && isStale);

/** Marks a text as old if the model is outdated, or if the caller sets `isOld`. */
export const lastKnown = (text, isOld = false) => (model.outdatedSince || isOld ? ["Last known: ", text] : text);

export const findCondition = (code) => model.cluster.conditions.find((condition) => condition.code === code);

export const acceptsWrites = () => Boolean(model.status.headline.tolerance);

export const isDown = ({ state }) => state === "offline" || state === "unhealthy";

/** One healthy instance is enough. A service whose instances are all drained is not a failure. */
function serviceState(instances) {
  if (instances.some(({ state }) => state === "healthy")) return "healthy";
  return instances.some(isDown) ? "down" : "drained";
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

/** Describes what caused a device's state. The server's `ShownCause` defines the kinds. */
export function describeCause({ kind, name } = {}, board) {
  if (kind === "longest-on") return "at its longest-on limit";
  if (kind === "failsafe") return bidi`because ${board} was cut off`;
  if (kind === "automation-ended") return "because its automation ended";
  if (kind === "input") return bidi`by ${deviceName(name)}`;
  if (kind === "interlock") return bidi`because ${model.devices.get(`${board}/${name}`)?.name || name} turned on`;
  return name ? bidi`by ${name}` : "";
}
