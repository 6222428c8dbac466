// Administration: inviting boards, managing access tokens, and downloading a backup.

import { bidi, buttonRow, copyBlock, el, elementCache, errorLine, errorText, icon, joinNodes, labelled, mutedLine, nameList, openDialog, prose, setAttr, setContent, showToast, statusLine, submitForm, svgEl, syncChildren, textInput } from "./dom.js";
import { plural } from "./format.js";
import { selectInput } from "./forms.js";
import { apiPost, session } from "./server.js";
import { acceptsWrites, allBoards, model } from "./state.js";

const DAY_S = 86400;

export const canAdminister = () => !model.disconnectedAt && !session.limits.readOnly && !session.limits.prefix && session.allowed?.admin !== false;

/** Creating an invitation is a write, so it needs a quorum. A demo cluster accepts no new boards. */
export const canAddBoard = () => canAdminister() && acceptsWrites() && typeof model.cluster.demo !== "string";

export async function openAddBoard() {
  const existing = allBoards().map(({ id }) => id);
  const body = el("div", { class: "details" }, statusLine("Creating an invitation…"));
  openDialog("Add a board", "Install Solder on the new board first.", body);
  try {
    const { url } = await apiPost("v3/cluster/invite", { TTL: DAY_S, uses: 1 });
    const progress = el("p", { role: "status" }, "Waiting for the new board…");
    const step = (title, text) => el("li", {}, el("h3", {}, title), copyBlock(text));
    setContent(
      body,
      el("ol", { class: "steps" }, step("Run this on the new board", "sudo solder join"), step("Paste this invite URL", url)),
      el("details", {}, el("summary", {}, "Show QR code"), await qrCode(url)),
      mutedLine("The URL works for one board and expires after 24 hours. Treat it like a password: it gives access to all data."),
      progress,
    );
    const timer = setInterval(() => {
      const joined = allBoards().filter(({ id, name }) => !existing.includes(id) && name).map(({ name }) => name);
      if (joined.length) setContent(progress, bidi`${nameList(joined)} joined the cluster.`);
      if (joined.length || !body.isConnected) clearInterval(timer);
    }, 500);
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

const listTokens = async () => (await apiPost("v3/cluster/access/list")).accesses || [];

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
    ["all", "Everything"],
    ["switch", "Switch devices"],
    ["read", "Read-only"],
    ...Object.keys(guests).map((id) => [id, `Switch only ${id}`]),
  ]);
  const create = async () => {
    const [path, fields] = PHONE_TOKENS[rights.value] ?? guests[rights.value];
    const { page } = await apiPost(path, { name: await unusedTokenName(name.value.trim().replace(/\s+/g, "-")), ...fields });
    const note = "The code works once and expires after 10 minutes. If the browser warns about the certificate, choose to continue.";
    form.replaceWith(el("div", { class: "details" }, await qrCode(page), el("p", {}, "Scan the QR code, or open this URL on the phone:"), copyBlock(page), mutedLine(note)));
  };
  const form = submitForm("Show QR code", create, labelled("Name of the access token", name), labelled("Permissions", rights));
  return openDialog("Connect a phone", "", form);
}

function describePermissions({ write_prefixes: writable, read_prefixes: readable, switch_devices: switches, TTL: ttl }) {
  const expiry = ttl > 0 && `. Expires in ${plural(Math.ceil(ttl / DAY_S), "day")}`;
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

/** Revoking cannot be undone, so it takes a second tap. */
function tokenRow(token, reload) {
  const { name } = token;
  let isArmed = false;
  const onclick = async () => {
    if (!isArmed) {
      isArmed = true;
      setContent(button, "Confirm");
      return setAttr(button, "aria-label", `Confirm revoking ${name}`);
    }
    try {
      const { unaware = [] } = await apiPost("v3/cluster/access/revoke", { name });
      showToast([bidi`Revoked ${name}`, unaware.length && bidi`. Unreachable boards accept it until they reconnect: ${nameList(unaware)}`]);
    } catch (error) {
      showToast(errorText(error));
    }
    reload();
  };
  const button = el("button", { class: "danger", "aria-label": `Revoke ${name}`, onclick }, "Revoke");
  return el("li", {}, el("div", { class: "grow" }, el("h3", { dir: "auto" }, name), mutedLine(name === session.limits.access ? "This browser" : describePermissions(token))), button);
}

/** The access tokens and the backup. Hidden if this browser may not manage them. */
export function adminPanel() {
  const [cached, list, message] = [elementCache(), el("ul", { class: "list" }), mutedLine()];
  const addButton = el("button", { onclick: () => openAddPhone().addEventListener("close", reload) }, icon("phone"), "Add");
  const tokens = el("section", {}, el("header", {}, el("h2", {}, "Access tokens"), addButton), list, message);
  const backup = [
    el("header", {}, el("h2", {}, "Backup")),
    el("p", {}, "A backup protects your data against mistakes and the loss of all boards."),
    buttonRow(el("a", { class: "button", href: "/page/backup", download: "" }, icon("save"), "Download a backup")),
    mutedLine(prose("It has no device definitions or access tokens. To save everything, run `sudo solder backup FILE` on each board.")),
  ];
  const element = el("div", { class: "halves", hidden: true }, tokens, el("section", {}, backup));
  const reload = async () => {
    try {
      const all = await listTokens();
      syncChildren(list, all.map((token) => cached(token.name, token, () => tokenRow(token, reload))));
      setContent(message, !all.length && "Add an access token to connect a phone or laptop.");
    } catch (error) {
      setContent(message, errorText(error));
    }
  };
  return {
    element,
    render() {
      if (element.hidden && canAdminister()) reload();
      element.hidden = !canAdminister();
    },
  };
}
