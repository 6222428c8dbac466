// What this page knows of boards, devices and services: always as the boards say it, and never as this page expects it.

import { byText } from "./dom.js";
import { capital } from "./words.js";

export const house = {
  /** By their ids. */
  boards: new Map(),
  cluster: { conditions: [], hasLeader: true },
  /** By `board/name`. */
  devices: new Map(),
  /** The simulated lines of each board. */
  lines: new Map(),
  /** By service, then by board. */
  services: new Map(),
  /** The services of offline boards. Their keys expire, so `services` may not have them. */
  offline: [],
  /** Files and mirrors that fail, each with its host and its reason. */
  troubles: [],
  /** Since when the board of this page does not answer. */
  lostAt: null,
  /** Sections that this access may not see, with the reasons. */
  denied: {},
};

const HEARD = {
  __proto__: null,
  boards({ cluster, ids, changed }) {
    house.cluster = cluster;
    for (const board of changed) {
      // A new leader does not know for a moment which boards are there.
      if (board.state === "awaited") board.state = house.boards.get(board.id)?.state ?? board.state;
      house.boards.set(board.id, board);
    }
    for (const id of house.boards.keys()) if (!ids.includes(id)) house.boards.delete(id);
  },

  devices({ all, items }) {
    if (all) {
      house.devices.clear();
      house.lines.clear();
    }
    for (const { board, name, device, lines } of items) {
      const id = `${board}/${name}`;
      if (lines) house.lines.set(board, lines);
      else if (device) house.devices.set(id, viewOf(id, board, name, device));
      else house.devices.delete(id);
    }
  },

  services({ all, items }) {
    if (all) house.services.clear();
    for (const { service, board, instance } of items) {
      if (!house.services.has(service)) house.services.set(service, new Map());
      const boards = house.services.get(service);
      if (instance) boards.set(board, instance);
      else boards.delete(board);
      if (!boards.size) house.services.delete(service);
    }
  },

  offline(all) {
    house.offline = all;
  },

  troubles(all) {
    house.troubles = all;
  },

  denied({ show, why }) {
    house.denied[show] = why;
  },
};

/** Takes an event over. False: it was about something else. */
export function learn(name, data) {
  if (!HEARD[name]) return false;
  HEARD[name](data);
  return true;
}

/** A device as people see it: without own names, it is called as in the settings, and its board is its room. */
function viewOf(id, board, key, device) {
  const { name, room, picture, favourite } = device.label || {};
  const number = parseFloat(device.state);
  // A program that has failed leaves the state known. Its error is then why the wanted level is not reached.
  const isStuck = device.health === "healthy" && device.reason && device.reason === device.wanted?.why;
  return {
    reason: "",
    unit: "",
    by: "",
    wires: {},
    ...device,
    id,
    board,
    key,
    health: isStuck ? "failed" : device.health,
    name: name || capital(key),
    room: room || capital(board),
    picture: picture || "",
    favourite: Boolean(favourite) && device.kind === "output",
    since: device.since ? new Date(device.since) : null,
    isKnown: device.state !== "unknown",
    isOn: device.kind !== "sensor" && (device.state === "on" || (device.state.endsWith("%") && number > 0)),
    level: device.state === "on" ? 100 : number || 0,
  };
}

/** What on and off are called, by picture. */
const WORDS = { __proto__: null, blinds: ["Down", "Up"], door: ["Open", "Closed"], motion: ["Motion", "Quiet"], button: ["Pressed", "Released"] };

/** `On`, `60 %`, `Closed`. */
export function stateWord({ picture, state }) {
  const [on, off] = WORDS[picture] || ["On", "Off"];
  const words = { on, "100%": on, off, "0%": off, unknown: "Unknown" };
  return words[state] || state.replace("%", " %");
}

/** Only what uses power is ever shown as lit: a blind that is down uses none. */
export const usesPower = ({ kind, picture }) => kind === "output" && !WORDS[picture];

export const allBoards = () => [...house.boards.values()].sort(byText(({ name }) => name));

const isAwayBoard = ({ state }) => state === "away";

export const isAway = (name) => allBoards().some((board) => board.name === name && isAwayBoard(board));

/** Its last state is from before: its reports count for a minute after it was lost. */
export const isOld = (device) => Boolean(house.lostAt) || device.health === "away" || isAway(device.board);

/** Boards that decide, how many of them must be on, and how many more may fail. Others only keep copies. */
export function majority() {
  const voters = allBoards().filter(({ role }) => role !== "learner");
  const there = voters.filter((board) => !isAwayBoard(board)).length;
  const current = voters.filter((board) => !isAwayBoard(board) && !board.isStale).length;
  const needed = Math.floor(voters.length / 2) + 1;
  // A stale board still votes, but it cannot stand in for a board that fails.
  return { voters: voters.length, there, needed, spare: there < needed ? there - needed : Math.max(current - needed, 0) };
}

/** By service, then by board. Includes the services of offline boards. */
export function allServices() {
  const all = new Map(house.services);
  for (const { service, board, instance } of house.offline) all.set(service, new Map([[board, instance], ...(all.get(service) || [])]));
  return all;
}

/** Is a service of any use? It is, if it answers on one board. */
export const isUp = (instances) => [...instances].some(([board, { healthy }]) => healthy && !isAway(board));

/** What caused a state, in words; empty if that is not known. `board`: that of the device. */
export function cause(by, board) {
  const rest = (start) => by.startsWith(start) && by.slice(start.length);
  const nameOf = (id) => house.devices.get(id.includes("/") ? id : `${board}/${id}`)?.name || id;
  if (!by || by === "the start of its board") return "";
  if (rest("access ")) return `by ${rest("access ")}`;
  if (rest("user ")) return `by ${rest("user ")}`;
  if (rest("wire from ")) return `by ${nameOf(rest("wire from "))}`;
  if (rest("threshold on ")) return `by ${nameOf(rest("threshold on "))}`;
  if (rest("interlock with ")) return `because ${nameOf(rest("interlock with "))} came on`;
  if (by === "rule longest-on") return "after its longest time on";
  if (by === "rule failsafe") return `because ${board} was cut off`;
  return `by ${by}`;
}
