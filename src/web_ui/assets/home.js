// The Home section: set points and favourites as large tiles, and the devices of each room.

import { canAddBoard, canAdminister, openAddBoard, openAddPhone } from "./access.js";
import { automationListView } from "./automations.js";
import { sendCommand } from "./commands.js";
import { appearance, deviceNotice, devicePanel, deviceRow, deviceTile, renderInputs } from "./device.js";
import { openDialog, showToast } from "./dialogs.js";
import { announce, bidi, buttonRow, compact, copyBlock, el, elementCache, errorLine, icon, labelled, mutedLine, prose, serverText, showError, syncChildren } from "./dom.js";
import { byText, capitalize, plural } from "./format.js";
import { actionButton, openForm } from "./forms.js";
import { historyView } from "./history.js";
import { describeVirtual, isSetPoint, numbersView, numberTiles } from "./number.js";
import { overrideView, ruleActionsView } from "./output.js";
import { deviceProblems } from "./problems.js";
import { listFilter } from "./search.js";
import { canWriteDevice, overwriteKey, session } from "./server.js";
import { allBoards, allDevices, isOffline, model } from "./state.js";

/** With more devices than this, the search field appears, and rooms in which nothing is on or wrong are collapsed. */
const DEVICES_EXPANDED_MAX = 30;

const ICONS_BY_KIND = {
  output: ["lamp", "ceiling", "floor", "fan", "blinds", "heater", "pump", "plug"],
  input: ["button", "door", "motion"],
  sensor: [],
};

const isWideScreen = () => matchMedia("(min-width: 44rem)").matches;

const columnCount = () => (isWideScreen() ? Math.max(1, Math.floor((innerWidth - 124) / 262)) : 1);

/** Edits a device's label: its name, room and icon, and whether it is a favourite. */
function openLabelEditor(device) {
  const rooms = [...new Set(allDevices().map(({ room }) => room))].sort();
  const edited = new Set();
  const input = (property, attributes) => el("input", { ...attributes, oninput: () => edited.add(property) });
  const field = (property, list) => input(property, { id: `label-${property}`, list, dir: "auto", autocomplete: "off", maxlength: "80" });
  const [name, room, favourite] = [field("name"), field("room", "rooms"), input("favourite", { type: "checkbox" })];
  const pictures = ICONS_BY_KIND[device.kind].map((value) => input("picture", { type: "radio", name: "picture", value, "aria-label": value }));
  // The fields that the user has not touched follow the model, so that saving does not undo another client's change.
  const heading = () => {
    const current = model.devices.get(device.id) ?? device;
    if (!edited.has("name") && name.value !== current.name) name.value = current.name;
    if (!edited.has("room") && room.value !== current.room) room.value = current.room;
    if (!edited.has("favourite")) favourite.checked = current.favourite;
    if (!edited.has("picture")) for (const choice of pictures) choice.checked = choice.value === current.picture;
    return { title: "Name and room", subtitle: bidi`${device.id}`, notice: deviceNotice(device.id) };
  };
  const submit = async () => {
    if (!model.devices.has(device.id)) throw new Error("Not saved, because the device no longer exists.");
    const unlessDefault = ({ value }, fallback) => value.trim() !== capitalize(fallback) && value.trim();
    const picture = pictures.find(({ checked }) => checked)?.value;
    const label = { name: unlessDefault(name, device.key), room: unlessDefault(room, device.board), picture, favourite: favourite.checked };
    for (const key of Object.keys(label)) if (!label[key]) delete label[key];
    const isEmpty = !Object.keys(label).length;
    if (isEmpty && !model.devices.get(device.id).label) return;
    const { undo } = await overwriteKey(`devices/${device.id}/label`, isEmpty ? null : JSON.stringify(label));
    showToast(bidi`Saved ${label.name || capitalize(device.key)}`, undo);
  };
  const fields = [
    labelled("Name", name),
    labelled("Room", room),
    el("datalist", { id: "rooms" }, rooms.map((value) => el("option", { value }))),
    pictures.length && el("fieldset", { class: "icons" }, el("legend", {}, "Icon"), pictures.map((choice) => el("label", {}, choice, icon(choice.value)))),
    device.kind === "output" && el("label", { class: "check" }, favourite, "Favourite: show first, as a large tile"),
  ];
  openForm({ heading, fields, action: "Save", submit });
}

/** Shows a device's controls, automations and history. */
function openDeviceDialog(id) {
  let device = model.devices.get(id);
  if (!device) return;
  const [cached, control, line] = [elementCache(), el("div"), mutedLine()];
  const rename = actionButton("Name and room", () => {
    dialog.close();
    openLabelEditor(device);
  });
  const views = [numbersView(), overrideView(device), automationListView(), ruleActionsView(device), historyView()];
  const [numbers, ...others] = views.map(({ element }) => element);
  const content = el("div", { class: "details" }, numbers, control, others, line, buttonRow(rename));
  const render = () => {
    content.hidden = !model.devices.has(id);
    if (content.hidden) return { title: device.name, subtitle: bidi`${id}`, notice: deviceNotice(id) };
    device = model.devices.get(id);
    control.hidden = Boolean(device.number);
    syncChildren(control, cached("panel", renderInputs(device), () => devicePanel(device)));
    for (const view of views) view.update(device);
    announce(line, device.line && (device.virtual ? describeVirtual(device) : bidi`Connected to ${device.line}`));
    rename.hidden = !canWriteDevice(id, "label");
    return { title: device.name, subtitle: bidi`${device.room} · ${id}`, notice: deviceNotice(id) };
  };
  const dialog = openDialog({ content, render });
}

/** Sends a command that no device's row shows, and puts its error into `message`. */
async function sendReporting(message, board, key, value) {
  showError(message, { message: await sendCommand({ id: `${board}/${key}`, board, key }, value) });
}

/** Buttons that create devices on a board's simulated lines. */
function simulatorButtons(board) {
  const message = errorLine();
  const button = (text, value, line) => {
    const onclick = () => {
      const { free } = model.lines.get(board);
      sendReporting(message, board, free.includes(line) ? line : free[0], value);
    };
    return el("button", { "aria-label": `${text} on ${board}`, "data-acts": "command", onclick }, icon("plus"), text);
  };
  return el("div", { class: "more" }, buttonRow(button("Simulated lamp", "on", "GPIO17"), button("Simulated button", "input", "GPIO27")), message);
}

/** A waiting command that no output shows, with a button to cancel it. */
function strayCommand({ id, board, name, level, why }) {
  const message = errorLine();
  const onclick = () => sendReporting(message, board, name, "cancel");
  const cancel = el("button", { "aria-label": `Cancel ${level}: ${id}`, hidden: !canWriteDevice(id, "set"), "data-acts": true, onclick }, "Cancel");
  return el("div", {}, mutedLine(bidi`The command “${level}” is waiting for ${id}: ${el("bdi", {}, serverText(why))}`), buttonRow(cancel), message);
}

/** Shown while the cluster has no devices. */
function gettingStarted() {
  const step = (title, text, ...more) => el("li", {}, el("h3", {}, title), el("p", {}, text), more);
  const steps = [
    step(
      "Store a value",
      "Run this on the board. The value then appears under Keys.",
      copyBlock("solder put greeting hello"),
      mutedLine(prose("Lamps, buttons and sensors appear here. To add one, see `solder gpio add --help`.")),
    ),
    canAdminister() && step("Connect a phone", "Scan a one-time QR code with the phone’s camera.", actionButton([icon("phone"), "Show QR code"], openAddPhone)),
    allBoards().length < 3 && canAddBoard() && step("Add boards", "With three boards, the cluster keeps working if one fails.", actionButton([icon("plus"), "Add a board"], openAddBoard)),
  ];
  return el("section", { class: "welcome" }, el("h2", {}, bidi`${session.board} is ready`), el("ol", { class: "steps" }, steps));
}

/** Adds each room to the shortest column, so that more rooms fit on a wall display. */
function arrangeInColumns(rooms) {
  const columns = Array.from({ length: Math.min(columnCount(), rooms.length) }, () => ({ size: 0, elements: [] }));
  for (const { element, size } of rooms) {
    const shortest = columns.reduce((best, column) => (column.size < best.size ? column : best));
    shortest.elements.push(element);
    shortest.size += 1 + size;
  }
  return columns.map(({ elements }) => elements);
}

const kindOrder = ({ kind }) => ["output", "input", "sensor"].indexOf(kind);

const hasTile = (device) => device.favourite || isSetPoint(device);

/** Set points come first. */
const tileOrder = byText((device) => `${isSetPoint(device) ? 0 : 1} ${device.name} ${device.room}`);

export const homeSection = {
  title: "Home",
  filter: listFilter("devices", () => homeSection.render()),

  open() {
    this.cached = elementCache();
    this.numberTile = numberTiles(openDeviceDialog);
    /** The rooms that the user has expanded (true) or collapsed (false). */
    this.expanded = new Map();
    this.tiles = el("ul", { class: "tiles", "aria-label": "Set points and favourites" });
    this.rooms = el("div", { class: "rooms" });
    this.hint = el("p", { class: "muted hint" }, "Tap a device’s name to rename it, move it to a room or make it a favourite.");
    this.empty = el("div");
    this.commands = el("div");
    return [el("h2", { class: "hidden" }, "Home"), this.filter.element, this.tiles, this.rooms, this.commands, this.hint, this.empty];
  },

  render() {
    const all = allDevices();
    const offersSimulator = ([board, { free }]) => free.length && !isOffline(board) && canWriteDevice(`${board}/${free[0]}`, "set") && all.filter((device) => device.board === board).length < 2;
    const simulators = [...model.lines].filter(offersSimulator).map(([board]) => board);
    const isEmpty = !all.length && !simulators.length;
    this.hint.hidden = isEmpty || all.some(({ favourite }) => favourite) || !all.some(({ id }) => canWriteDevice(id, "label"));
    syncChildren(this.empty, isEmpty && this.cached("empty", [allBoards().length, session.board, canAddBoard(), canAdminister()], gettingStarted));
    const commands = [...model.strayCommands.values()];
    syncChildren(this.commands, commands.map((command) => this.cached(`command ${command.id}`, [command, session.limits], () => strayCommand(command))));
    this.commands.hidden = !commands.length;
    const found = this.filter.apply(all, DEVICES_EXPANDED_MAX, ({ id, name, room, line }) => [id, name, room, line]);
    // On a phone, tiles appear above the rooms. A room that has only tiles is left out.
    const pinned = isWideScreen() ? [] : found.filter(hasTile).sort(tileOrder);
    syncChildren(this.tiles, pinned.map((device) => this.tile(device)));
    this.tiles.hidden = !pinned.length;
    const listed = found.filter((device) => !pinned.includes(device));
    const names = listed.map(({ room }) => room);
    if (!this.filter.isActive()) names.push(...simulators.map(capitalize));
    const rooms = [...new Set(names)].sort(byText((name) => name));
    const columns = arrangeInColumns(rooms.map((name) => this.room(name, listed.filter(({ room }) => room === name), all.length > DEVICES_EXPANDED_MAX, simulators)));
    while (this.rooms.children.length < columns.length) this.rooms.append(el("div"));
    while (this.rooms.children.length > columns.length) this.rooms.lastChild.remove();
    columns.forEach((elements, index) => syncChildren(this.rooms.children[index], elements));
  },

  tile(device) {
    if (isSetPoint(device)) return this.numberTile(device);
    return this.cached(`tile ${device.id}`, renderInputs(device), () => deviceTile(device, openDeviceDialog));
  },

  /** Updates a room's element in place, which preserves the scroll position. */
  room(name, devices, collapsesIdle, simulators) {
    const element = this.cached(`room ${name}`, name, () => {
      const summary = el("summary", { onclick: () => this.expanded.set(name, !element.open) }, el("h3", { dir: "auto" }, name), el("span", { class: "muted" }));
      return el("details", { class: "room" }, summary, el("ul", { class: "tiles", "aria-label": `Set points and favourites in ${name}` }), el("ul", { class: "rows" }), el("div"));
    });
    const [summary, tiles, rows, footer] = element.children;
    const [on, failed, alerts] = ["on", "failed", "alert"].map((state) => devices.filter((device) => appearance(device) === state).length);
    const problems = devices.flatMap(deviceProblems).length;
    const offline = devices.filter(({ board }) => isOffline(board)).length;
    element.open = this.filter.isActive() || (this.expanded.get(name) ?? (!collapsesIdle || on + failed + alerts + problems > 0));
    const counts = compact([alerts && plural(alerts, "alert"), failed && `${failed} failed`, problems && plural(problems, "problem"), offline && `${offline} offline`, on && `${on} on`]);
    announce(summary.lastChild, counts.join(", "));
    summary.lastChild.dataset.total = plural(devices.length, "device");
    summary.lastChild.classList.toggle("problem", alerts + failed + problems + offline > 0);
    devices.sort(byText((device) => `${kindOrder(device)}${device.name}`));
    syncChildren(tiles, isWideScreen() && devices.filter(hasTile).sort(tileOrder).map((device) => this.tile(device)));
    tiles.hidden = !tiles.children.length;
    syncChildren(rows, devices.filter((device) => !hasTile(device)).map((device) => this.cached(device.id, renderInputs(device), () => deviceRow(device, openDeviceDialog))));
    const board = simulators.find((board) => capitalize(board) === name);
    syncChildren(footer, board && this.cached(`simulator ${board}`, devices.length, () => simulatorButtons(board)));
    return { element, size: rows.children.length + 2 * tiles.children.length };
  },
};
