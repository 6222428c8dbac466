// Home: favourites as large tiles, and the rooms with all that is in them.

import { addBoard, addPhone } from "./access.js";
import { automationList } from "./automations.js";
import { arrange, byText, copied, icon, keeper, lead, make, openWindow, sentence, tellDone, there } from "./dom.js";
import { lookOf, now, row, said, tile } from "./device.js";
import { allBoards, house } from "./house.js";
import { pastOf } from "./past.js";
import { filter } from "./search.js";
import { digits, hello, post, write } from "./server.js";
import { capital } from "./words.js";

/** With more devices than this, rooms in which nothing is on are folded, and a search stands above them. */
const DEVICES_OPEN_MAX = 30;

const PICTURES = {
  output: ["lamp", "ceiling", "floor", "fan", "blinds", "heater", "pump", "plug"],
  input: ["button", "door", "motion"],
  sensor: [],
};

export const isWide = () => matchMedia("(min-width: 44rem)").matches;

/** How many columns of rooms there is space for. */
const columnsNow = () => (isWide() ? Math.max(1, Math.floor((innerWidth - 124) / 262)) : 1);

/** Asks for name, room and picture, and whether the device is a favourite. All boards, phones and Home Assistant show them. */
function edit(device) {
  const rooms = [...new Set([...house.devices.values()].map(({ room }) => room))].sort();
  const field = (id, value, more) => make("input", { id, value, autocomplete: "off", maxlength: "80", ...more });
  const [name, room] = [field("own-name", device.name), field("own-room", device.room, { list: "rooms" })];
  const favourite = make("input", { type: "checkbox", id: "favourite" });
  favourite.checked = device.favourite;
  const error = make("p", { class: "error", role: "alert" });
  const pictures = PICTURES[device.kind].map((picture) => {
    const choice = make("input", { type: "radio", name: "picture", value: picture, "aria-label": picture });
    choice.checked = picture === device.picture;
    return make("label", {}, choice, icon(picture));
  });
  const save = async (event) => {
    event.preventDefault();
    const picture = form.querySelector("[name=picture]:checked");
    const own = (text, usual) => (text.trim() === capital(usual) ? "" : text.trim());
    const label = { name: own(name.value, device.key), room: own(room.value, device.board), picture: picture && picture.value, favourite: favourite.checked };
    for (const key of Object.keys(label)) if (!label[key]) delete label[key];
    const key = digits(`devices/${device.id}/label`);
    try {
      const before = await write(key, Object.keys(label).length ? JSON.stringify(label) : null);
      window.close();
      tellDone(`Saved for everybody: ${name.value.trim() || capital(device.key)}`, () => write(key, before).catch((refused) => tellDone(refused.message)));
    } catch (refused) {
      error.replaceChildren(...sentence(refused.message));
    }
  };
  const form = make(
    "form",
    { onsubmit: save },
    make("label", { for: "own-name" }, "Name"),
    name,
    make("label", { for: "own-room" }, "Room"),
    room,
    make("datalist", { id: "rooms" }, ...rooms.map((value) => make("option", { value }))),
    pictures.length > 0 && make("fieldset", { class: "kinds" }, make("legend", {}, "Picture"), ...pictures),
    device.kind === "output" && make("label", { class: "check" }, favourite, "Favourite: shown first, as a large tile"),
    error,
    make("button", { class: "main" }, "Save"),
  );
  const window = openWindow("Name and room", device.id, form);
}

/** The window that is open, so that it follows what happens. */
let shown = null;

/** What is known of a device: its control, what switches it, and its past. */
function details(device) {
  const [keep, control] = [keeper(), make("div", { hidden: device.kind === "sensor" })];
  const automations = make("div");
  const facts = device.line && `at ${device.line}`;
  const change = !hello.limits.readOnly && make("button", { onclick: () => (window.close(), edit(device)) }, "Name and room");
  const window = openWindow(device.name, `${device.room} · ${device.id}`, make("div", { class: "details" }, control, automations, pastOf(device)));
  window.firstChild.append(...there([facts && make("p", { class: "about" }, capital(facts)), change && make("p", { class: "buttons" }, change)]));
  const draw = () => {
    const known = house.devices.get(device.id);
    if (!known) return;
    arrange(control, there([keep("now", said(known), () => now(known) || make("div"))]));
    arrange(automations, [keep("automations", [known.wires, known.schedule, known.progress, new Date().toDateString()], () => automationList(known))]);
    automations.hidden = automations.firstChild.hidden;
  };
  draw();
  shown = { window, draw };
}

/** Boards of a demo have lines that exist only in memory. */
function simulated(board) {
  const lines = house.lines.get(board);
  if (hello.limits.readOnly) return null;
  const error = make("p", { class: "error", role: "alert" });
  const add = (text, value, line) => {
    const use = async () => {
      const name = lines.free.includes(line) ? line : lines.free[0];
      const answer = await post("device", { board, name, value }).catch((refused) => ({ error: refused.message }));
      error.textContent = answer.error || "";
    };
    return make("button", { "aria-label": `${text} on ${board}`, onclick: use }, icon("plus"), text);
  };
  return make("div", { class: "more" }, make("p", { class: "buttons" }, add("Simulated lamp", "on", "GPIO17"), add("Simulated button", "input", "GPIO27")), error);
}

/** The first start: what to do next, instead of empty sections. */
function firstSteps() {
  const step = (title, text, ...more) => make("li", {}, make("h3", {}, title), make("p", {}, ...sentence(text)), ...more);
  const here = hello.board ? capital(hello.board) : "This board";
  return make(
    "section",
    { class: "first" },
    make("h2", {}, `${here} is ready. What should it switch?`),
    make(
      "ol",
      { class: "steps" },
      step(
        "Connect a lamp",
        "For a first try without wires, let this page switch the board’s own LED. Paste this on the board:",
        // Pasted twice, it must not break the file.
        copied(`f=/etc/solder/solder.toml\nsudo grep -q '^.devices.led]' $f || printf '\\n[devices.led]\\nled = "ACT"\\n' | sudo tee -a $f; sudo systemctl restart solder`),
        make("p", { class: "about" }, ...sentence("The lamp appears here by itself. On a computer, `solder demo` shows a whole house.")),
      ),
      step("Open this page on a phone", "Scan a code with its camera. It works once.", make("button", { onclick: addPhone }, icon("phone"), "Show the code")),
      allBoards().length < 3 && step("Add two boards", "With three, the house goes on when one of them fails.", make("button", { onclick: addBoard }, icon("plus"), "Add a board")),
    ),
  );
}

/** Puts each room below the shortest column, so that more of them fit on a wall. */
function inColumns(rooms) {
  const columns = Array.from({ length: Math.min(columnsNow(), rooms.length) }, () => ({ size: 0, parts: [] }));
  for (const { element, size } of rooms) {
    const shortest = columns.reduce((best, column) => (column.size < best.size ? column : best));
    shortest.parts.push(element);
    shortest.size += 1 + size;
  }
  return columns.map(({ parts }) => parts);
}

const rank = ({ kind }) => ["output", "input", "sensor"].indexOf(kind);

export const home = {
  title: "Home",
  filter: filter("devices", () => home.draw()),

  open() {
    this.keep = keeper();
    /** Rooms that somebody has opened or folded. */
    this.chosen = new Map();
    this.tiles = make("ul", { class: "tiles", "aria-label": "Favourites" });
    this.rooms = make("div", { class: "rooms" });
    this.hint = make("p", { class: "about hint" }, "Tap the words of a device to give it a name and a room, or to make it a favourite.");
    this.place = make("div");
    return [make("h2", { class: "hidden" }, "Home"), this.filter.element, this.tiles, this.rooms, this.hint, this.place];
  },

  draw() {
    if (shown && shown.window.isConnected) shown.draw();
    const all = [...house.devices.values()];
    const devicesOf = (board) => all.filter((device) => device.board === board).length;
    const simulators = [...house.lines].filter(([board, { free }]) => free.length && devicesOf(board) < 2).map(([board]) => board);
    const isEmpty = !all.length && !simulators.length;
    const why = house.denied.devices;
    this.hint.hidden = isEmpty || all.some(({ favourite }) => favourite) || Boolean(hello.limits.readOnly);
    arrange(this.place, there([isEmpty && this.keep("first", [why, allBoards().length, hello.board], () => (why ? lead("No devices for this access", why) : firstSteps()))]));
    const isLarge = all.length > DEVICES_OPEN_MAX;
    const matches = this.filter.matcher();
    const found = all.filter((device) => matches([device.id, device.name, device.room, device.line].join(" ")));
    this.filter.tell(found.length, isLarge ? all.length : 0);
    const rooms = new Map();
    for (const device of found) rooms.set(device.room, [...(rooms.get(device.room) || []), device]);
    for (const board of simulators) if (!this.filter.isUsed() && !rooms.has(capital(board))) rooms.set(capital(board), []);
    const leading = isWide() ? [] : found.filter(({ favourite }) => favourite).sort(byText(({ name }) => name));
    arrange(this.tiles, leading.map((device) => this.tile(device)));
    this.tiles.hidden = !leading.length;
    const sorted = [...rooms].sort(byText(([room]) => room));
    const elements = sorted.map(([room, devices]) => this.room(room, devices, isLarge, simulators));
    const columns = inColumns(elements);
    while (this.rooms.children.length < columns.length) this.rooms.append(make("div"));
    while (this.rooms.children.length > columns.length) this.rooms.lastChild.remove();
    columns.forEach((parts, index) => arrange(this.rooms.children[index], parts));
  },

  tile(device) {
    return this.keep(`tile ${device.id}`, said(device), () => tile(device, details));
  },

  /** A room stays the same element, so that it keeps the place to which somebody has scrolled. */
  room(room, devices, isLarge, simulators) {
    const parts = this.keep(`room ${room}`, room, () => {
      const summary = make("summary", {}, make("h3", {}, room), make("span", { class: "about" }));
      summary.addEventListener("click", () => this.chosen.set(room, !summary.parentElement.open));
      return make("details", { class: "room" }, summary, make("ul", { class: "tiles", "aria-label": `Favourites in ${room}` }), make("ul", { class: "rows" }), make("div"));
    });
    const [summary, tiles, rows, more] = parts.children;
    const lit = devices.filter((device) => lookOf(device) === "on").length;
    const failed = devices.filter((device) => lookOf(device) === "failed").length;
    summary.lastChild.textContent = there([failed && `${failed} failed`, lit && `${lit} on`]).join(", ");
    parts.open = this.filter.isUsed() || (this.chosen.get(room) ?? (!isLarge || lit + failed > 0));
    const own = [...devices].sort(byText((device) => `${rank(device)}${device.name}`));
    const isTile = ({ favourite }) => favourite && isWide();
    arrange(tiles, own.filter(isTile).map((device) => this.tile(device)));
    tiles.hidden = !tiles.children.length;
    const rest = own.filter(({ favourite }) => !favourite);
    arrange(rows, rest.map((device) => this.keep(device.id, said(device), () => row(device, details))));
    const board = simulators.find((board) => capital(board) === room);
    const lines = board && house.lines.get(board);
    arrange(more, there([board && this.keep(`more ${board}`, [lines, devices.length], () => simulated(board) || make("div"))]));
    return { element: parts, size: rest.length + 2 * tiles.children.length };
  },
};
