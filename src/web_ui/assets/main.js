// The entry point: navigation, the status line, cluster-wide notices and signing in.

import { boardsSection } from "./boards.js";
import { conditionAdvice } from "./conditions.js";
import { closeDialogs, dismissToast, renderDialogs, topLayer } from "./dialogs.js";
import { bidi, buttonRow, el, errorText, icon, isolate, labelled, mutedLine, nameList, plainText, prose, setAttr, setContent, submitForm, textInput } from "./dom.js";
import { failoverTargets, findReachableTarget, forgetFailoverTargets, refreshFailoverTargets } from "./failover.js";
import { formatTime } from "./format.js";
import { homeSection } from "./home.js";
import { keysSection } from "./keys.js";
import { statusParts } from "./problems.js";
import { dropUnusedQueries } from "./queries.js";
import { onRender, scheduleRender } from "./render.js";
import { apiPost, session } from "./server.js";
import { servicesSection } from "./services.js";
import { allBoards, findCondition, isCutOff, model } from "./state.js";
import { subscribe, unsubscribe } from "./stream.js";

const SECTIONS = { __proto__: null, home: homeSection, boards: boardsSection, services: servicesSection, keys: keysSection };

/** `#phone.SECRET`, as printed by `solder access new phone`. */
const LOGIN_CODE = /^#([\w.-]+\.[0-9a-f]{32})$/;

const mainElement = document.getElementById("main");
const statusElement = document.getElementById("status");
const noticeElement = document.getElementById("notice");
let currentSection = homeSection;

/** No section is rendered before the initial state has arrived, so that an empty state or that of another login does not flash. */
let isLoaded = false;
let isSignedOut = false;

/** Another board that responds while this board is unreachable. */
let reachableTarget = null;

/** The access token's name and the error, after the server has rejected a login code. */
let rejectedLogin = null;

/** Whether this browser's permissions let a section show anything. Every client may see the boards. */
const isAllowed = (name) => (name === "home" ? !model.denied.devices : session.allowed[name] !== false);

/**
 * Splits `#keys/6c616d70` into the section and its argument. Unknown sections, such as the former `#devices`, and forbidden sections lead to
 * the first allowed section. A link to a folder always works, because a user may read a folder without being allowed to list all keys.
 */
function parseRoute() {
  const [name, argument = ""] = location.hash.slice(1).split("/");
  const isUsable = SECTIONS[name] && (isAllowed(name) || (name === "keys" && argument));
  return isUsable ? [name, argument] : [Object.keys(SECTIONS).find(isAllowed), ""];
}

const errorNotice = (title, text, more) => el("section", { class: "notice bad", role: "alert" }, el("div", {}, el("h2", {}, title), el("p", {}, text), more));

function disconnectedNotice() {
  const title = bidi`${session.board || "The board"} is unreachable`;
  const text = `${isLoaded ? `Showing data from ${formatTime(model.outdatedSince)}. ` : ""}Reconnecting…`;
  if (model.streamError) return errorNotice(bidi`${session.board} cannot send updates`, errorText({ message: model.streamError }), el("p", {}, text));
  if (reachableTarget) {
    const link = el("a", { class: "failover", href: reachableTarget.url }, el("span", {}, title), el("strong", {}, bidi`Continue on ${reachableTarget.board}`), icon("next"));
    return el("section", { class: "notice", role: "alert" }, link, mutedLine(text));
  }
  // A browser cannot probe a board whose certificate it does not trust, but the user can still open it.
  const links = failoverTargets.map(({ board, url }) => el("a", { class: "button", href: url, target: "_blank" }, el("span", {}, bidi`Try ${board}`)));
  return errorNotice(title, `Check its power and your network connection. ${text}`, links.length && buttonRow(links));
}

/** A prominent notice for a problem that affects the whole cluster, or null. */
function clusterNotice() {
  if (model.isUnreachable) return disconnectedNotice();
  if (model.outdatedSince) return null;
  const { text, quorum } = model.status.headline;
  if (!quorum.missing) return null;
  const replaced = findCondition("cluster-replaced");
  if (replaced) return errorNotice("This board’s cluster was replaced", conditionAdvice(replaced));
  const offline = allBoards().filter(({ state, role }) => state === "away" && role !== "learner").map(({ name }) => name);
  const missing = quorum.missing === offline.length ? nameList(offline) : quorum.missing === 1 ? nameList(offline, " or ") : [`${quorum.missing} of `, nameList(offline)];
  return errorNotice(text, bidi`To resume writes, start ${missing}. If that is not the cause, check the network. No data is lost, and you can still switch the devices on ${session.board}.`);
}

let renderedStatus = "";

function renderStatus() {
  const notice = clusterNotice();
  // A notice replaces the status line.
  const parts = model.outdatedSince ? [["info", isLoaded ? `Updating… Showing data from ${formatTime(model.outdatedSince)}` : "Connecting…", "boards"]] : statusParts();
  const links = notice ? [] : parts.map(([state, text, name]) => el("a", { href: `#${name}`, "data-state": state }, icon(state), el("span", {}, text)));
  const identity = isLoaded && el("span", { class: "identity" }, el("span", {}, isolate(session.board), session.limits.access && bidi`, as ${session.limits.access}`));
  const partial = !notice && model.status.isPartial && el("span", { class: "partial" }, "Limited access: other devices and services are not checked");
  const text = plainText(notice, links, partial, identity);
  // Screen readers announce every update, so skip those that change nothing.
  if (renderedStatus === text) return;
  renderedStatus = text;
  setContent(noticeElement, notice);
  setContent(statusElement, links, partial, identity);
}

/** The `data-id` of the element that last had the focus. */
let focusedId;

/** Draws the status, the current section and all dialogs from the model. */
function renderAll() {
  if (isSignedOut) return;
  isLoaded ||= !model.outdatedSince;
  if (!model.isUnreachable) reachableTarget = null;
  if (document.activeElement !== document.body) focusedId = document.activeElement?.dataset.id;
  document.body.classList.toggle("outdated", Boolean(model.outdatedSince));
  document.body.classList.toggle("cut-off", isCutOff());
  renderStatus();
  if (isLoaded) {
    for (const link of document.querySelectorAll("body > nav a")) link.hidden = !isAllowed(link.hash.slice(1));
    // The permissions arrive only after the first section has opened.
    if (SECTIONS[parseRoute()[0]] !== currentSection) return showSection();
    currentSection.render();
    renderDialogs();
    if (!model.outdatedSince && session.limits.access) refreshFailoverTargets(allBoards());
  }
  dropUnusedQueries();
  // Only commands for devices work without a leader.
  for (const control of document.querySelectorAll("[data-acts]")) control.disabled = Boolean(model.outdatedSince) || (!model.cluster.hasLeader && control.dataset.acts !== "command");
  restoreFocus();
  const keys = currentSection.watchedPrefix?.();
  subscribe({ show: "boards,devices,services", ...(keys !== undefined && { keys }) }, handleStreamChange);
}

/** An element loses the focus when it is rebuilt or disabled. Its replacement gets the focus. */
function restoreFocus() {
  if (!focusedId || document.activeElement !== document.body) return;
  const find = (id) => topLayer().querySelector(`[data-id="${CSS.escape(id)}"]`);
  (find(focusedId) || find(`${focusedId} details`))?.focus({ preventScroll: true });
}

function showSection() {
  const [name, argument] = parseRoute();
  currentSection.close?.();
  closeDialogs({ keepsDrafts: true });
  if (SECTIONS[name] !== currentSection) dismissToast();
  currentSection = SECTIONS[name];
  focusedId = undefined;
  isSignedOut = false;
  document.body.classList.remove("signed-out");
  for (const link of document.querySelectorAll("nav a")) setAttr(link, "aria-current", link.hash === `#${name}` && "page");
  document.title = `${currentSection.title} – Solder`;
  mainElement.className = name;
  setContent(mainElement, currentSection.open(argument));
  renderAll();
}

async function handleStreamChange(name) {
  if (name === "unauthorized") return showSignIn(rejectedLogin?.error);
  if (name === "hello" && rejectedLogin) {
    const { access, error } = rejectedLogin;
    rejectedLogin = null;
    if (session.limits.access !== access) showSignIn(error);
  }
  if (name === "unreachable" && !reachableTarget) {
    reachableTarget = await findReachableTarget();
    scheduleRender();
  }
}

/** Forgets everything that belongs to the current login. */
function signOut() {
  unsubscribe();
  [isSignedOut, isLoaded, renderedStatus] = [true, false, ""];
  model.queries.clear();
  forgetFailoverTargets();
  closeDialogs({ keepsDrafts: false });
  dismissToast();
}

/** Asks for a login code, or for a user's name and password. `error` is why the last attempt has failed, if any. */
function showSignIn(error) {
  signOut();
  document.body.classList.remove("outdated");
  document.body.classList.add("signed-out");
  setContent(noticeElement);
  const code = textInput({ id: "code", required: true });
  const user = textInput({ id: "user", required: true, autocomplete: "username" });
  const password = textInput({ id: "password", required: true, type: "password", autocomplete: "current-password" });
  const codeForm = submitForm("Connect", () => signIn({ code: code.value.trim().replace(/^.*#/, "") }), labelled("Login code or URL", code));
  const userForm = submitForm("Sign in", () => signIn({ user: user.value.trim(), password: password.value }), labelled("Name", user), labelled("Password", password));
  const content = [
    el("img", { src: "/page/icon.svg", alt: "", width: "44", height: "44" }),
    el("h2", {}, "Connect this browser"),
    el("p", { class: error ? "error" : "muted", role: "alert" }, error ? errorText(error) : "This browser is not signed in, or its access has expired or was revoked."),
    // A complete command would give a guest other permissions than before.
    !error && el("p", {}, prose("Scan a QR code from the cluster’s owner, who creates it under Boards on a connected phone, or with `solder access new` on a board.")),
    !error && el("p", {}, "To renew a guest’s access, the owner repeats the whole command that created it. With only a name, a token may do everything. A token from the web UI never expires."),
    codeForm,
    el("details", {}, el("summary", {}, "Sign in with a name and password"), userForm),
  ];
  setContent(mainElement, el("section", { class: "sign-in" }, content));
}

async function signIn(credentials) {
  rejectedLogin = null;
  try {
    await apiPost("login", credentials);
  } catch (error) {
    if (!error.status || !credentials.code) throw error;
    // People often scan a used code to reopen the web UI. That is no error if the browser is signed in with that token.
    rejectedLogin = { access: credentials.code.replace(/\.[^.]*$/, ""), error };
  }
  // An open stream would keep the previous login.
  signOut();
  showSection();
}

let wakeLockSentinel = null;

/** Keeps the screen on while the web UI runs as an installed app, such as on a wall display. */
async function requestWakeLock() {
  const isApp = matchMedia("(display-mode: fullscreen), (display-mode: standalone)").matches;
  if (!isApp || document.hidden || wakeLockSentinel?.released === false) return;
  wakeLockSentinel = await navigator.wakeLock?.request("screen").catch(() => null);
}

function handleRoute() {
  const code = LOGIN_CODE.exec(location.hash);
  if (!code) return showSection();
  signOut();
  // Keep the code out of the browser's history and address bar.
  history.replaceState(null, "", "/");
  signIn({ code: code[1] }).catch(showSignIn);
}

window.addEventListener("hashchange", () => {
  handleRoute();
  scrollTo(0, 0);
});
// A click on the background gives up the focus on purpose.
window.addEventListener("pointerdown", () => (focusedId = undefined));
window.addEventListener("resize", scheduleRender);
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  mainElement.focus();
});

// Browsers release the lock when the tab is hidden, and Safari grants it only during a user gesture.
// On iOS, a tap on a non-interactive element sends `pointerup` but no `click`.
for (const name of ["visibilitychange", "pointerup", "click"]) document.addEventListener(name, requestWakeLock);

onRender(renderAll);
requestWakeLock();
handleRoute();
