// Administration: inviting boards, managing access tokens, and downloading a backup.

import { openDialog, showToast } from "./dialogs.js";
import { announce, bidi, buttonRow, copyBlock, el, elementCache, errorLine, errorText, icon, joinNodes, labelled, mutedLine, nameList, plainText, prose, setAttr, setContent, statusLine, svgEl, syncChildren, textInput } from "./dom.js";
import { formatDuration, formatTime } from "./format.js";
import { actionButton, openForm, selectInput } from "./forms.js";
import { every, query } from "./queries.js";
import { scheduleRender } from "./render.js";
import { apiPost, session } from "./server.js";
import { acceptsWrites, allBoards, model } from "./state.js";

const DAY_S = 86400;
const CODE_TTL_MS = 10 * 60000;

/** The board does not announce changes to invitations. */
const INVITATIONS_POLL_MS = 2000;

export const canAdminister = () => Boolean(session.allowed.admin);

/** Creating an invitation is a write, so it needs a quorum. A demo cluster accepts no new boards. */
export const canAddBoard = () => canAdminister() && acceptsWrites() && typeof model.cluster.demo !== "string";

export async function openAddBoard() {
  const existing = allBoards().map(({ id }) => id);
  const [body, progress] = [el("div", { class: "details" }, statusLine("Creating an invitation…")), el("p", { role: "status" })];
  let invitationId = null;
  const render = () => {
    const joined = allBoards().filter(({ id, name }) => !existing.includes(id) && name).map(({ name }) => name);
    const invitations = invitationId && query("invitations", every(INVITATIONS_POLL_MS), (signal) => apiPost("v3/cluster/invite/list", {}, { signal }));
    const hasEnded = invitations?.data && !invitations.data.invites?.some(({ id }) => id === invitationId);
    const state = hasEnded ? "This invitation was used or revoked, or has expired." : "Waiting for the new board…";
    announce(progress, joined.length ? bidi`${nameList(joined)} joined the cluster.` : invitations?.describe("the invitation") || state);
    return { title: "Add a board", subtitle: "Install Solder on the new board first." };
  };
  // The URL is shown only once.
  openDialog({ content: body, render, hasDraft: () => Boolean(invitationId) });
  try {
    const { url, id } = await apiPost("v3/cluster/invite", { TTL: DAY_S, uses: 1 });
    const step = (title, text) => el("li", {}, el("h3", {}, title), copyBlock(text));
    setContent(
      body,
      el("ol", { class: "steps" }, step("Run this on the new board", "sudo solder join"), step("Paste this invite URL", url)),
      el("details", {}, el("summary", {}, "Show QR code"), await qrCode(url)),
      mutedLine("The URL works for one board and expires after 24 hours. Treat it like a password: it gives access to all data."),
      progress,
    );
    invitationId = id;
    scheduleRender();
  } catch (error) {
    setContent(body, errorLine(errorText(error)));
  }
}

/** Draws a QR code. The board does the encoding. */
async function qrCode(text) {
  const { rows } = await apiPost("qr", { text });
  const size = rows.length + 8;
  const path = rows.flatMap((row, y) => [...row].map((module, x) => (module === "1" ? `M${x} ${y}h1v1h-1z` : ""))).join("");
  const attributes = { class: "qr", viewBox: `-4 -4 ${size} ${size}`, role: "img", "aria-label": "QR code of the URL" };
  return svgEl("svg", attributes, svgEl("path", { d: `M-4-4h${size}v${size}h-${size}z`, fill: "#fff" }), svgEl("path", { d: path, fill: "#000" }));
}

async function listTokens(signal) {
  const { accesses = [] } = await apiPost("v3/cluster/access/list", {}, { signal });
  return accesses.map((token) => ({ ...token, expiresAtMs: token.TTL < 0 ? null : Date.now() + (token.TTL ?? 0) * 1000 }));
}

const queryTokens = (id = "tokens") => query(id, model.tokenChanges, listTokens);

/** Says if a token no longer exists. Each dialog has its own query, because a list that is older than the token would lack it. */
function tokenNotice(name) {
  const tokens = queryTokens(`token ${name}`);
  return tokens.data && !tokens.data.some((token) => token.name === name) && "This access token was revoked or has expired.";
}

/** Returns the first unused name of `phone`, `phone-2` and so on. */
async function unusedTokenName(base) {
  const names = (await listTokens()).map(({ name }) => name);
  for (let number = 1; ; number++) {
    const name = number === 1 ? base : `${base}-${number}`;
    if (!names.includes(name)) return name;
  }
}

/** The call and the fields that create each kind of token for a phone. */
const PHONE_TOKENS = {
  all: ["v3/cluster/access", {}],
  switch: ["v3/cluster/access/scoped", { switch_devices: true }],
  read: ["v3/cluster/access", { read_only: true }],
};

/** The kinds of token that switch only one output. The server takes the output's prefix for its name. */
function guestTokens() {
  const outputs = [...model.devices.values()].filter((device) => device.kind === "output");
  return Object.fromEntries(outputs.map(({ id }) => [id, ["v3/cluster/access/scoped", { switch_devices: true, write_prefixes: [`devices/${id}/`] }]]));
}

export function openAddPhone() {
  const guests = guestTokens();
  const name = textInput({ id: "token-name", value: "phone", required: true });
  const rights = selectInput("token-rights", [
    ["switch", "Switch devices"],
    ["read", "Read-only"],
    ["all", "Everything"],
    ...Object.keys(guests).map((id) => [id, `Switch only ${id}`]),
  ]);
  const submit = async () => {
    const [path, fields] = PHONE_TOKENS[rights.value] ?? guests[rights.value];
    const tokenName = await unusedTokenName(name.value.trim().replace(/\s+/g, "-"));
    const { page } = await apiPost(path, { name: tokenName, ...fields });
    openLoginCode(tokenName, page, await qrCode(page));
  };
  const fields = [labelled("Name of the access token", name), labelled("Permissions", rights)];
  openForm({ heading: () => ({ title: "Connect a phone", subtitle: "Its access lasts until you revoke it." }), fields, action: "Show QR code", submit });
}

function openLoginCode(tokenName, url, picture) {
  const expiresAt = new Date(Date.now() + CODE_TTL_MS);
  const note = `The code works once, until ${formatTime(expiresAt)}. If the browser warns about the certificate, choose to continue.`;
  const content = el("div", { class: "details" }, picture, el("p", {}, "Scan the QR code, or open this URL on the phone:"), copyBlock(url), mutedLine(note));
  const render = () => {
    const notice = tokenNotice(tokenName) || (Date.now() > expiresAt && "This code has expired.");
    content.hidden = Boolean(notice);
    return { title: "Connect a phone", subtitle: bidi`${tokenName}`, notice };
  };
  // The code is shown only once.
  openDialog({ content, render, hasDraft: () => true });
}

function describePermissions({ write_prefixes: writable, read_prefixes: readable, switch_devices: switches, expiresAtMs }) {
  const expiry = expiresAtMs && `. Expires in ${formatDuration(expiresAtMs - Date.now())}`;
  if (writable?.[0] === "") return ["Can do everything", expiry];
  const keys = (prefixes) => (prefixes[0] ? ["keys under ", nameList(prefixes)] : "all keys");
  const isDevice = (prefix) => switches && prefix.startsWith("devices/");
  const devices = (writable ?? []).filter(isDevice).map((prefix) => prefix.slice("devices/".length, -1));
  const others = (writable ?? []).filter((prefix) => !isDevice(prefix));
  const abilities = [
    others.length > 0 && ["Can read and write ", keys(others)],
    readable && ["Can read ", keys(readable)],
    switches && (devices.length > 0 ? ["Can switch ", nameList(devices)] : "Can switch devices"),
  ];
  return [joinNodes(abilities, ". "), expiry];
}

const describeToken = (token) => [token.name === session.limits.access && "This browser. ", describePermissions(token)];

function confirmRevocation(token) {
  const { name } = token;
  const submit = async () => {
    const { unaware = [] } = await apiPost("v3/cluster/access/revoke", { name });
    showToast([bidi`Revoked ${name}`, unaware.length && bidi`. Unreachable boards accept it until they reconnect: ${nameList(unaware)}`]);
  };
  const heading = () => ({ title: `Revoke ${name}?`, subtitle: describeToken(token), notice: tokenNotice(name) });
  openForm({ heading, fields: [el("p", {}, "Everyone who uses this token loses access. This cannot be undone.")], action: "Revoke", submit });
}

function tokenRow(token) {
  const button = actionButton("Revoke", () => confirmRevocation(token), "danger");
  setAttr(button, "aria-label", `Revoke ${token.name}`);
  setAttr(button, "data-id", `revoke ${token.name}`);
  return el("li", {}, el("div", { class: "grow" }, el("h3", { dir: "auto" }, token.name), mutedLine(describeToken(token))), button);
}

/** The access tokens and the backup. Hidden if this browser may not manage them. */
export function adminPanel() {
  const [cached, list, message] = [elementCache(), el("ul", { class: "list" }), mutedLine()];
  const addButton = actionButton([icon("phone"), "Add"], openAddPhone);
  const tokens = el("section", {}, el("header", {}, el("h2", {}, "Access tokens"), addButton), message, list);
  const backup = [
    el("header", {}, el("h2", {}, "Backup")),
    el("p", {}, "A backup protects your data against mistakes and the loss of all boards."),
    buttonRow(el("a", { class: "button", href: "/page/backup", download: "" }, icon("save"), "Download a backup")),
    mutedLine(prose("It has no device definitions or access tokens. To save everything, run `sudo solder backup FILE` on each board.")),
  ];
  const element = el("div", { class: "halves", hidden: true }, tokens, el("section", {}, backup));
  return {
    element,
    render() {
      element.hidden = !canAdminister();
      if (element.hidden) return;
      const result = model.cluster.hasLeader && queryTokens();
      syncChildren(list, result.data?.map((token) => cached(token.name, plainText(describeToken(token)), () => tokenRow(token))));
      announce(message, !result ? "The access tokens can be listed only with a quorum." : result.describe("the access tokens") || (!result.data.length && "Add an access token to connect a phone or laptop."));
    },
  };
}
