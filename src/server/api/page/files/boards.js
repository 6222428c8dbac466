// Boards: how many may fail, and what each is like.

import { accesses, addBoard } from "./access.js";
import { arrange, icon, keeper, lead, make, openWindow, sentence, there } from "./dom.js";
import { allBoards, house, majority } from "./house.js";
import { pages } from "./onward.js";
import { filter } from "./search.js";
import { get, hello, post } from "./server.js";
import { capital, inWords, list, when } from "./words.js";

/** What a role means, for people who do not know the word. */
const TASKS = {
  leader: "has a copy of everything, and decides the order of changes",
  voter: "has a copy of everything, and decides with the others",
  learner: "has a copy of everything",
};

/** More boards than this have a search. */
const BOARDS_OPEN_MAX = 12;

const mayFail = (count) => (count === 1 ? "one may fail" : `${inWords(count)} may fail`);

/** A seat for each board that decides: those that must be taken, and those that may be empty. */
function seats() {
  const { voters, there: good, needed, spare } = majority();
  if (voters < 2 || house.lostAt) return null;
  const group = (from, to, words) => {
    const state = (index) => (index < good ? "good" : to === needed ? "missing" : "away");
    const bars = Array.from({ length: to - from }, (_, index) => make("i", { "data-state": state(from + index) }));
    const part = make("li", {}, make("span", { class: "bars" }, ...bars), words);
    part.style.flexGrow = to - from;
    return part;
  };
  const rest = spare < 0 ? "" : spare ? mayFail(spare) : "none may fail";
  return make("ol", { class: "seats" }, group(0, needed, `${inWords(needed)} must be on`), voters > needed && group(needed, voters, rest));
}

function boardNews() {
  const count = allBoards().length;
  const { voters, needed, spare, there: good } = majority();
  const must = `${capital(inWords(needed))} of ${inWords(voters)} must be on.`;
  if (house.lostAt) return ["The other boards are not known from here", "Their own pages know. The list below is what was known before."];
  if (count === 1) return ["If this board fails, everything on it is lost", "A second board keeps a copy. With a third, the house goes on when one of them fails."];
  if (spare < 0) {
    const missing = `${capital(inWords(-spare))} more ${spare === -1 ? "board is" : "boards are"} needed`;
    return [missing, `The boards decide together, so ${inWords(needed)} of ${inWords(voters)} must be on. Nothing is lost: all goes on by itself once ${spare === -1 ? "one is" : "they are"} back.`];
  }
  if (!spare && good < voters) return ["No more board may fail", `${must} Just as many are.`];
  if (!spare && count === 2) {
    const essential = allBoards().filter(({ role }) => role !== "learner").map(({ name }) => name);
    return [`Writes stop if ${essential.join(" or ")} fails`, "Both boards have a copy of everything. Add a third one for failover. Any always-on machine can be the third voter."];
  }
  if (!spare) return ["No board may fail yet", `${must} A board counts only while it has a copy of everything.`];
  return [`${capital(inWords(spare))} ${good < voters ? "more " : ""}${spare === 1 ? "board" : "boards"} may fail`, `${must} Each has a copy of everything.`];
}

/** Its role, and since when it has it, are facts of the board. What is wrong with it stands in the list. */
function boardWindow(board) {
  const since = board.since && new Date(board.since);
  const facts = [
    ["Task", TASKS[board.role]],
    ["Why", board.why],
    ["Since", since && when(since)],
    ["Tried", board.unreached],
    ["Card", board.card],
    ["Written", board.written],
    ["Storage", board.disk],
    ["Version", board.version],
    ["More", board.unknown],
  ];
  const rows = facts.filter(([, value]) => value).map(([name, value]) => make("div", {}, make("dt", {}, name), make("dd", {}, ...sentence(capital(value)))));
  openWindow(capital(board.name), "", make("dl", { class: "whole" }, ...rows));
}

const STATES = { good: "On", warning: "Needs attention", away: "Off, or not in the network", awaited: "No answer yet" };

/** The problem, then the fix. */
const explain = ({ details, fix }) => sentence(`${capital(details)}.${fix && ` ${capital(fix)}.`}`);

function boardRow(board) {
  const isGood = board.state !== "away";
  const waiting = [...house.devices.values()].filter((device) => device.board === board.name && device.wanted && device.wanted.waits);
  const tags = [board.role === "leader" && "leads", board.role === "learner" && "keeps a copy", board.isHere && "serves this page"];
  const state = there([STATES[board.state], ...tags]).join(" · ");
  const then = waiting.length > 0 && `, and then ${list(waiting.map(({ name, wanted }) => `${name} goes ${wanted.level}`))}`;
  const advice = make("p", { class: "todo" }, "Is it plugged in, and in the same network? It catches up by itself", then, ".");
  const notes = board.conditions.filter(({ code }) => code !== "board-offline").map((condition) => make("p", { class: "todo" }, ...explain(condition)));
  // Browsers keep a cookie and a certificate exception for each address, so this must happen before the board of this page fails.
  const other = isGood && pages.find((page) => page.board === board.name);
  const pair = other && make("p", { class: "todo buttons" }, make("a", { class: "button", href: other.url, target: "_blank" }, `Use this device on ${board.name} too`));
  const brief = make("span", { class: "since" }, isGood ? capital(board.card || (board.written ? `wrote ${board.written}` : "")) : "");
  const open = make("button", { class: "words who", "data-id": board.id, "aria-haspopup": "dialog", onclick: () => boardWindow(board) }, make("span", { class: "name" }, capital(board.name)), make("span", { class: "since" }, state), brief);
  return make("li", { class: "board", "data-state": board.state }, open, ...notes, pair, !isGood && advice);
}

const DEMO_KEY = [..."demo/cut-off"].map((letter) => letter.charCodeAt(0).toString(16)).join("");

/** `solder demo` cuts the board off whose name this key has. */
async function cutOff(name) {
  const { revision = 0 } = await get("key", { key: DEMO_KEY });
  await post("change", { key: DEMO_KEY, revision, value: name });
}

/** `solder demo` runs boards on one computer, and lets people see what happens without one of them. */
function demo() {
  const cut = house.cluster.demo;
  const error = make("p", { class: "error", role: "alert" });
  const button = (label, name) => make("button", { "data-id": `demo ${name}`, onclick: () => cutOff(name).catch((refused) => (error.textContent = refused.message)) }, label);
  const others = allBoards().filter((board) => !board.isHere);
  const [text, buttons] = cut
    ? [`${capital(cut)} is cut off. The others go on: press a button, switch a lamp, change a key.`, [button(`Connect ${cut} again`, "")]]
    : ["These boards run on your computer. Cut one off, as if its power had failed, and see what goes on working.", others.map(({ name }) => button(`Cut off ${name}`, name))];
  return make("section", { class: "demo", "aria-label": "Demo" }, make("p", { role: "status" }, text), make("p", { class: "buttons" }, ...buttons), error);
}

export const boards = {
  title: "Boards",
  filter: filter("boards", () => boards.draw()),

  open() {
    this.keep = keeper();
    this.lead = make("div");
    this.list = make("ul", { class: "boards" });
    this.more = accesses();
    return [this.lead, this.filter.element, this.list, this.more.element];
  },

  draw() {
    const all = allBoards();
    const add = () => make("button", { class: all.length === 1 && "main", "data-id": "add", onclick: addBoard }, icon("plus"), all.length === 1 ? "Add a second board" : "Add a board");
    const cut = house.cluster.demo;
    // The boards of a demo admit no others.
    const canAdd = typeof cut !== "string" && !house.lostAt && !hello.limits.readOnly && !hello.limits.prefix;
    const news = [boardNews(), majority(), house.lostAt, canAdd, all.length];
    const top = this.keep("lead", news, () => lead(...boardNews(), ...there([seats(), canAdd && add()])));
    const troubles = house.troubles.map(({ host, why }) => ({ details: `on ${host}: ${why}`, fix: "" }));
    const notes = [...house.cluster.conditions, ...troubles].map((note, place) => this.keep(`note ${place}`, note, () => make("p", { class: "note" }, ...explain(note))));
    arrange(this.lead, there([top, ...notes, typeof cut === "string" && this.keep("demo", [cut, all.map(({ name }) => name)], demo)]));
    const matches = this.filter.matcher();
    const found = all.filter(({ name }) => matches(name));
    this.filter.tell(found.length, all.length > BOARDS_OPEN_MAX ? all.length : 0);
    const order = [...found].sort((one, other) => worst(one) - worst(other));
    const waiting = (board) => [...house.devices.values()].filter((device) => device.board === board.name && device.wanted).length;
    arrange(this.list, order.map((board) => this.keep(board.id, [board, waiting(board), pages], () => boardRow(board))));
    this.more.draw();
  },
};

const RANKS = { away: 0, warning: 1 };
const worst = ({ state }) => RANKS[state] ?? 2;
