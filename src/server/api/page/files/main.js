// The frame: the status line, what is wrong with all of it, the section that is shown, and the way in for a new phone.

import { boards } from "./boards.js";
import { onChange } from "./device.js";
import { icon, make, sentence, set, there } from "./dom.js";
import { home } from "./home.js";
import { allBoards, allServices, house, isUp, learn, majority } from "./house.js";
import { keys } from "./keys.js";
import { find, pages, prepare } from "./onward.js";
import { onArrival } from "./past.js";
import { hello, listen, post, stop } from "./server.js";
import { services } from "./services.js";
import { capital, clock, inWords, list } from "./words.js";

const SECTIONS = { __proto__: null, home, boards, services, keys };

/** Addresses of released pages. */
const FORMER = { __proto__: null, devices: "home" };

/** `#phone.SECRET`, as `solder access new phone` shows it. */
const CODE = /^#([\w.-]+\.[0-9a-f]{32})$/;

const [main, status, notice] = ["main", "status", "notice"].map((id) => document.getElementById(id));
let section = home;

/** Nothing is shown before the boards are known: "no devices yet" would be wrong for a moment. */
let isReady = false;
let heardAt = new Date();

/** Another board's page, which answers while this one's does not. */
let onward = null;

/** A code that was refused: its access, and why. */
let refused = null;

/** `#keys/6c616d70`: the section and its place. */
function place() {
  const [name, rest = ""] = location.hash.slice(1).split("/");
  const now = FORMER[name] || name;
  return SECTIONS[now] ? [now, rest] : ["home", ""];
}

/** What the status line says: each part leads to its section. The worst comes first. */
function statusParts() {
  const all = allBoards();
  const away = all.filter(({ state }) => state === "away").map(({ name }) => capital(name));
  const { spare } = majority();
  const parts = [];
  if (spare < 0 || !house.cluster.hasLeader) parts.push(["bad", away.length ? `${away.length} of ${all.length} boards are off` : "The boards find no majority", "boards"]);
  const failed = [...house.devices.values()].filter(({ health }) => health === "failed").map(({ name }) => name);
  if (failed.length) parts.push(["bad", `${failed.length > 3 ? `${failed.length} devices` : list(failed)} failed`, "home"]);
  const down = [...allServices().values()].filter((instances) => !isUp(instances)).length;
  if (down && spare >= 0) parts.push(["bad", `${down} service${down === 1 ? "" : "s"} down`, "services"]);
  if (house.cluster.conditions.some(({ code }) => code === "cluster-split")) parts.push(["bad", "The cluster is split", "boards"]);
  const tasks = house.troubles.length;
  if (tasks) parts.push(["bad", `${tasks} task${tasks === 1 ? "" : "s"} failed`, "boards"]);
  const more = spare > 0 ? `${inWords(spare)} more may fail` : "no more may fail";
  if (away.length && spare >= 0) parts.push(["warn", `${list(away)} ${away.length === 1 ? "is" : "are"} off, ${more}`, "boards"]);
  const troubled = all.filter(({ state }) => state === "warning").map(({ name }) => capital(name));
  if (troubled.length) parts.push(["warn", `${list(troubled)} ${troubled.length === 1 ? "needs" : "need"} attention`, "boards"]);
  const good = `${spare ? inWords(spare) : "none"} may fail`;
  if (all.length === 1) parts.push(["warn", "1 board, without a copy", "boards"]);
  else if (!away.length && !troubled.length && spare >= 0) parts.push(["good", `${all.length} boards good, ${good}`, "boards"]);
  return parts;
}

const alarm = (title, text, more) => make("section", { class: "notice bad", role: "alert" }, make("div", {}, make("h2", {}, title), make("p", {}, text), more));

/** What stops more than one device: said once, large, with what to do. */
function news() {
  if (house.lostAt) {
    const since = clock(house.lostAt);
    const name = capital(hello.board || "the board");
    if (onward) {
      const link = make("a", { class: "onward", href: onward.url }, make("span", {}, `${name} is off.`), make("strong", {}, `Continue on ${onward.board}`), icon("next"));
      return make("section", { class: "notice", role: "alert" }, link, make("p", { class: "about" }, `Below is what was known at ${since}. This page keeps trying.`));
    }
    // A browser cannot ask a board whose certificate it does not trust yet, but it can go there.
    const tries = pages.map(({ board, url }) => make("a", { class: "button", href: url, target: "_blank" }, `Try ${board}`));
    const text = `Below is what was known at ${since}. Is this device in the network of the house? This page keeps trying.`;
    return alarm(`${name} does not answer`, text, tries.length > 0 && make("p", { class: "buttons" }, tries));
  }
  const all = allBoards();
  const { spare } = majority();
  if (all.length < 2 || spare >= 0) return null;
  const replaced = house.cluster.conditions.find(({ code }) => code === "cluster-replaced");
  if (replaced) return alarm("This board’s cluster was replaced", `${capital(replaced.fix.replaceAll("`", ""))}.`);
  const away = all.filter(({ state }) => state === "away").map(({ name }) => capital(name));
  const missing = -spare === away.length ? list(away) : `${inWords(-spare)} of them: ${away.slice(0, -1).join(", ")} or ${away[away.length - 1]}`;
  return alarm(`${away.length} of ${all.length} boards are off. ${capital(hello.board)}’s lamps still work`, `Switch on ${missing}, and the whole house works again. Nothing is lost.`);
}

let shownStatus = "";

function drawStatus() {
  const parts = statusParts();
  const said = news();
  const text = JSON.stringify([parts, said && said.textContent, hello.board, hello.limits.access]);
  // Screen readers say each news once.
  if (shownStatus === text) return;
  shownStatus = text;
  notice.replaceChildren(...there([said]));
  const links = parts.map(([state, words, name]) => make("a", { href: `#${name}`, "data-state": state }, icon(state), make("span", {}, words)));
  const who = make("span", { class: "who-is" }, hello.limits.access ? `${hello.board}, as ${hello.limits.access}` : hello.board);
  // A notice takes the place of the line.
  status.replaceChildren(...(said ? [] : links), who);
}

/** Draws what has changed. An element that was made anew takes the focus of the one before. */
function drawAll() {
  if (!isReady) return;
  const held = document.activeElement && document.activeElement.dataset.id;
  drawStatus();
  section.draw();
  if (!held || document.activeElement !== document.body) return;
  const same = main.querySelector(`[data-id="${CSS.escape(held)}"]`) || main.querySelector(`[data-id="${CSS.escape(`${held} words`)}"]`);
  if (same) same.focus({ preventScroll: true });
}

/** Several changes of one moment are drawn together. */
let isDue = false;
function drawSoon() {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => {
    isDue = false;
    drawAll();
  });
}

function show() {
  const [name, rest] = place();
  section = SECTIONS[name];
  document.body.classList.remove("signed-out");
  for (const link of document.querySelectorAll("nav a")) set(link, "aria-current", link.hash === `#${name}` && "page");
  document.title = `${section.title} – Solder`;
  main.className = name;
  main.replaceChildren(...section.open(rest));
  drawAll();
  listen({ show: "boards,devices,services", ...(name === "keys" && { keys: rest }) }, hear);
}

function hear(name, data) {
  if (name === "refused") return refused ? enter(refused.why) : enter(data.why, "about");
  if (name === "hello" && refused) {
    const { access, why } = refused;
    refused = null;
    if (hello.limits.access !== access) {
      stop();
      return enter(why);
    }
  }
  if (name === "lost") {
    house.lostAt = house.lostAt || heardAt;
    if (!onward) {
      find().then((page) => {
        onward = house.lostAt && page;
        drawSoon();
      });
    }
    return drawSoon();
  }
  [heardAt, house.lostAt, onward] = [new Date(), null, null];
  if (name === "keys" && section.changed) section.changed();
  // The last of what a new page gets.
  isReady = isReady || name === "boards";
  learn(name, data);
  if (isReady && hello.limits.access) prepare(allBoards()).then(drawSoon);
  drawSoon();
}

/** Asks for a code, or for a name and a password where the boards have users. */
function enter(why, look = "error") {
  document.body.classList.add("signed-out");
  notice.replaceChildren();
  const message = make("p", { class: look, role: "alert" }, ...sentence(capital(why)));
  const field = (id, more) => make("input", { id, autocapitalize: "none", spellcheck: "false", required: true, ...more });
  const [code, user, password] = [field("code", { autocomplete: "off" }), field("user", { autocomplete: "username" }), field("password", { type: "password", autocomplete: "current-password" })];
  const form = (ask, text, ...fields) => {
    const submit = (event) => {
      event.preventDefault();
      login(ask());
    };
    return make("form", { onsubmit: submit }, ...fields, make("button", { class: "main" }, text));
  };
  const step = make("p", {}, ...sentence("Run `solder access new phone` on a board, or open Boards on a phone that is connected, and scan the code with the camera of this device."));
  const byCode = form(() => ({ code: code.value.trim().replace(/^.*#/, "") }), "Connect", make("label", { for: "code" }, "Or type the code"), code);
  const byName = form(() => ({ user: user.value.trim(), password: password.value }), "Sign in", make("label", { for: "user" }, "Name"), user, make("label", { for: "password" }, "Password"), password);
  const users = make("details", {}, make("summary", {}, "Sign in with a name and a password"), byName);
  main.replaceChildren(make("section", { class: "sign-in" }, make("img", { src: "/page/icon.svg", alt: "", width: "44", height: "44" }), make("h2", {}, "Connect this device"), message, step, byCode, users));
}

async function login(given) {
  refused = null;
  try {
    await post("login", given);
  } catch (error) {
    if (!error.status || !given.code) return enter(error.message);
    // A code is often scanned again to open the page: a device that is known by its access needs no new one.
    refused = { access: given.code.replace(/\.[^.]*$/, ""), why: error.message };
  }
  show();
}

window.addEventListener("hashchange", () => {
  if (CODE.test(location.hash)) return begin();
  show();
  scrollTo(0, 0);
});

window.addEventListener("resize", drawSoon);

document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});

/** A tablet on the wall stays awake while it shows the page as an app. */
async function stayAwake() {
  const isApp = matchMedia("(display-mode: fullscreen), (display-mode: standalone)").matches;
  if (isApp && navigator.wakeLock && !document.hidden) await navigator.wakeLock.request("screen").catch(() => {});
}

function begin() {
  const code = CODE.exec(location.hash);
  if (!code) return show();
  // The code stays in no history, and on no screen that is shared later.
  history.replaceState(null, "", "/");
  login({ code: code[1] });
}

onChange(drawSoon);
onArrival(drawSoon);
document.addEventListener("visibilitychange", stayAwake);
stayAwake();
begin();
