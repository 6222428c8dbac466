// The Boards section: the cluster's fault tolerance, its conditions, and the status of each board.

import { adminPanel, canAddBoard, openAddBoard } from "./access.js";
import { conditionTitle, conditionView, taskFailureView } from "./conditions.js";
import { openDialog } from "./dialogs.js";
import { bidi, buttonRow, el, elementCache, errorLine, icon, isolate, joinNodes, nameList, prose, sectionIntro, showError, syncChildren } from "./dom.js";
import { failoverTargets } from "./failover.js";
import { capitalize, formatTimestamp } from "./format.js";
import { clusterConditions } from "./problems.js";
import { listFilter } from "./search.js";
import { canWrite, overwriteKey, toHex } from "./server.js";
import { allBoards, allDevices, lastKnown, model } from "./state.js";

const ROLE_DESCRIPTIONS = {
  leader: "Leader: holds all data and orders all writes",
  voter: "Voter: holds all data and counts towards the quorum",
  learner: "Learner: holds all data but does not vote",
};

const BOARD_STATES = { good: "Online", warning: "Needs attention", away: "Offline", awaited: "Connecting" };

/** With more boards than this, the search field appears. */
const BOARDS_UNFILTERED_MAX = 12;

/** With more boards than this, a wide screen shows them as a grid of small cards. Their details are in their dialogs. */
const BOARDS_LISTED_MAX = 5;

/** One bar for each voter, in two groups: the voters that a quorum needs, and the spare voters. */
function quorumBars() {
  const { voters, online, needed, spare } = model.status.headline.quorum;
  if (!(voters > 1) || model.outdatedSince) return null;
  const group = (from, to, text) => {
    const state = (index) => (index < online ? "good" : to === needed ? "missing" : "offline");
    const bars = Array.from({ length: to - from }, (_, index) => el("i", { "data-state": state(from + index) }));
    const element = el("li", {}, el("span", { class: "bars" }, bars), text);
    element.style.flexGrow = to - from;
    return element;
  };
  return el("ol", { class: "quorum" }, group(0, needed, `Quorum: ${needed}`), voters > needed && group(needed, voters, `Spare: ${Math.max(spare, 0)}`));
}

/** Returns the title and the text of the section's summary. */
function toleranceSummary() {
  if (model.outdatedSince) return ["Cluster status unknown", ["This list may be out of date.", model.isUnreachable && " Open another board’s web UI for the current status."]];
  const { text, advice, quorum } = model.status.headline;
  const rule = quorum.voters > 1 && `A quorum needs ${quorum.needed} of ${quorum.voters} voters. `;
  return [text, [rule, advice && prose(`${advice}.`)]];
}

function boardDetails(board) {
  const { peerURLs, clientURLs } = board;
  const sentence = (text) => text && prose(capitalize(text));
  const facts = [
    ["Role", ROLE_DESCRIPTIONS[board.role]],
    ["Reason for role", sentence(board.why)],
    ["Role since", board.since && formatTimestamp(new Date(board.since))],
    ["Version", board.version],
    ["Architecture", board.arch],
    ["Client URLs", clientURLs?.join(", ")],
    ["Peer URLs", peerURLs?.join(", ")],
    ["Connection", sentence(board.unreached)],
    ["SD card", sentence(board.card)],
    ["Write rate", sentence(board.written)],
    ["Storage", sentence(board.disk)],
    ["Details unavailable", sentence(board.unknown)],
  ];
  return el("div", { class: "details" }, boardNotes(board), el("dl", { class: "properties" }, facts.map(([name, value]) => value && el("div", {}, el("dt", {}, name), el("dd", {}, value)))));
}

function openBoardDialog({ id, name }) {
  const [cached, content] = [elementCache(), el("div")];
  const render = () => {
    const board = model.boards.get(id);
    syncChildren(content, board && cached("details", boardInputs(board), () => boardDetails(board)));
    if (!board) return { title: name, notice: "This board is no longer a member of the cluster." };
    return { title: board.name, subtitle: lastKnown(BOARD_STATES[board.state]) };
  };
  openDialog({ content, render });
}

/** Everything that a board's row and dialog depend on, for `elementCache`. */
const boardInputs = (board) => [board, queuedDevices(board), failoverTargets, model.outdatedSince, new Date().toDateString()];

const queuedDevices = ({ name }) => allDevices().filter(({ board, wanted }) => board === name && wanted?.waits);

/** The board's conditions, its failover link, and the commands that wait for it. */
function boardNotes(board) {
  const isOnline = board.state !== "away";
  // Browsers keep cookies and certificate exceptions per address, so users must do this before this board fails.
  const target = isOnline && failoverTargets.find((target) => target.board === board.name);
  const link = target && el("p", { class: "footnote buttons" }, el("a", { class: "button", href: target.url, target: "_blank" }, el("span", {}, bidi`Sign in on ${board.name} too`)));
  const queued = queuedDevices(board).map(({ name, wanted }) => bidi`${name} switches to ${wanted.level}`);
  const pending = !isOnline && queued.length && el("p", { class: "footnote" }, bidi`When the board is back online, ${nameList(queued)}.`);
  return [board.conditions.map(conditionView), link, pending];
}

function boardRow(board) {
  const subtitle = (className, ...parts) => el("span", { class: `subtitle ${className}` }, joinNodes(parts, " · "));
  // The state already says that a board is offline.
  const problems = board.conditions.filter(({ code }) => code !== "board-offline").map(({ code }) => conditionTitle(code));
  const caption = [
    el("span", { class: "name", dir: "auto" }, board.name),
    subtitle("state", lastKnown(BOARD_STATES[board.state]), board.role, board.isHere && "serves this web UI"),
    problems.length && subtitle("problems", ...problems),
    subtitle("host", isolate(board.addresses?.[0]), board.version && bidi`version ${board.version}`),
    subtitle("wear", capitalize(board.card || (board.written ? `wrote ${board.written}` : ""))),
  ];
  const button = el("button", { class: "caption grow", "data-id": board.id, "aria-haspopup": "dialog", onclick: () => openBoardDialog(board) }, caption);
  return el("li", { class: "board", "data-state": board.state }, button, boardNotes(board));
}

/** Controls for `solder demo`, which cuts off the board that the key `demo/cut-off` names. */
function demoPanel() {
  const cutOff = model.cluster.demo;
  const message = errorLine();
  const button = (label, name) => el("button", { "data-id": `demo ${name}`, "data-acts": true, onclick: () => overwriteKey("demo/cut-off", name).catch((error) => showError(message, error)) }, label);
  const [text, buttons] = cutOff
    ? [bidi`${cutOff} is cut off. The other boards keep working: try switching a lamp or changing a key.`, button(`Reconnect ${cutOff}`, "")]
    : ["These boards run on your computer. Cut off a board to simulate a power failure.", allBoards().map(({ name, isHere, state }) => !isHere && state !== "away" && button(`Cut off ${name}`, name))];
  return el("section", { class: "demo", "aria-label": "Demo" }, el("p", { role: "status" }, text), buttonRow(buttons), message);
}

/** Sorts boards with problems first. */
const boardOrder = ({ state }) => ({ away: 0, warning: 1 })[state] ?? 2;

export const boardsSection = {
  title: "Boards",
  filter: listFilter("boards", () => boardsSection.render()),

  open() {
    this.cached = elementCache();
    this.intro = el("div");
    this.list = el("ul", { class: "list" });
    this.admin = adminPanel();
    return [this.intro, this.filter.element, this.list, this.admin.element];
  },

  render() {
    const all = allBoards();
    const { demo } = model.cluster;
    const names = all.map(({ name }) => name);
    const addButton = () => el("button", { class: all.length === 1 && "main", "data-id": "add", "data-acts": true, onclick: openAddBoard }, icon("plus"), "Add a board");
    const intro = () => sectionIntro(...toleranceSummary(), quorumBars(), canAddBoard() && addButton());
    syncChildren(
      this.intro,
      this.cached("intro", [all.length, model.status.headline, model.outdatedSince, canAddBoard()], intro),
      clusterConditions().map((condition, index) => this.cached(`condition ${index}`, condition, () => conditionView(condition))),
      model.taskFailures.map((failure, index) => this.cached(`task ${index}`, failure, () => taskFailureView(failure))),
      typeof demo === "string" && canWrite(toHex("demo/cut-off")) && this.cached("demo", [demo, names, all.map(({ state }) => state)], demoPanel),
    );
    this.list.classList.toggle("cards", all.length > BOARDS_LISTED_MAX);
    const found = this.filter.apply(all, BOARDS_UNFILTERED_MAX, ({ name }) => [name]).sort((a, b) => boardOrder(a) - boardOrder(b));
    syncChildren(this.list, found.map((board) => this.cached(board.id, boardInputs(board), () => boardRow(board))));
    this.admin.render();
  },
};
