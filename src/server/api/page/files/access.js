// The ways in: a board that joins, phones and laptops, and the backup that leaves.

import { arrange, copied, draw, icon, keeper, make, openWindow, sentence, tellDone } from "./dom.js";
import { allBoards, house } from "./house.js";
import { hello, post } from "./server.js";
import { capital, list } from "./words.js";

const DAY_S = 86400;

/** Fills a window with what the board answers, or with why it does not. */
async function fill(window, ask) {
  const place = window.querySelector(".answer");
  try {
    place.replaceChildren(...(await ask()));
  } catch (error) {
    place.replaceChildren(make("p", { class: "error", role: "alert" }, ...sentence(capital(error.message))));
  }
}

const answer = () => make("div", { class: "answer details" }, make("p", { class: "about", role: "status" }, "Asking the board…"));

export function addBoard() {
  const before = new Set(allBoards().map(({ id }) => id));
  const window = openWindow("Add a board", "Install Solder on the new board first.", answer());
  fill(window, async () => {
    const { url } = await post("v3/cluster/invite", { TTL: DAY_S, uses: 1 });
    const { rows } = await post("qr", { text: url });
    const news = make("p", { role: "status" }, "Waiting for the new board…");
    const look = setInterval(() => {
      const joined = allBoards().filter(({ id, name }) => !before.has(id) && name);
      if (joined.length) news.textContent = `${capital(list(joined.map(({ name }) => name)))} has joined.`;
      if (joined.length || !window.isConnected) clearInterval(look);
    }, 500);
    return [
      make("ol", { class: "steps" }, make("li", {}, make("h3", {}, "Run this on the new board"), copied("sudo solder join")), make("li", {}, make("h3", {}, "Paste this address when it asks"), copied(url))),
      make("details", {}, make("summary", {}, "The address as a QR code"), code(rows)),
      make("p", { class: "about" }, "Valid for 24 hours, for one board. Keep it secret: a board that has it can read everything."),
      news,
    ];
  });
}

/** A QR code, whose modules the board has computed. */
function code(rows) {
  const size = rows.length;
  const path = rows.flatMap((row, y) => [...row].map((module, x) => (module === "1" ? `M${x} ${y}h1v1h-1z` : ""))).join("");
  const svg = draw("svg", { class: "code", viewBox: `-4 -4 ${size + 8} ${size + 8}`, role: "img", "aria-label": "QR code of the address" });
  svg.append(draw("path", { d: `M-4-4h${size + 8}v${size + 8}h-${size + 8}z`, fill: "#fff" }), draw("path", { d: path, fill: "#000" }));
  return svg;
}

/** The next name that is free: phone, phone-2, .. */
async function freeName(wanted) {
  const { accesses = [] } = await post("v3/cluster/access/list", {});
  const names = accesses.map(({ name }) => name);
  for (let number = 1; ; number++) {
    const name = number === 1 ? wanted : `${wanted}-${number}`;
    if (!names.includes(name)) return name;
  }
}

export function addPhone() {
  const name = make("input", { id: "access-name", value: "phone", autocomplete: "off", autocapitalize: "none", spellcheck: "false", required: true });
  const reads = make("input", { type: "checkbox", id: "reads" });
  const error = make("p", { class: "error", role: "alert" });
  const show = async (event) => {
    event.preventDefault();
    const wanted = name.value.trim().replace(/\s+/g, "-");
    try {
      const { page } = await post("v3/cluster/access", { name: await freeName(wanted), read_only: reads.checked });
      const { rows } = await post("qr", { text: page });
      const warning = "It works once, for ten minutes. The phone warns of an unknown certificate the first time: choose to go on.";
      form.replaceWith(make("div", { class: "details" }, code(rows), make("p", {}, "Scan this with its camera, or open this address on it:"), copied(page), make("p", { class: "about" }, warning)));
    } catch (refused) {
      error.replaceChildren(...sentence(capital(refused.message)));
    }
  };
  const form = make(
    "form",
    { onsubmit: show },
    make("label", { for: "access-name" }, "What is it called in the list?"),
    name,
    make("label", { class: "check" }, reads, "It may look, and change nothing"),
    error,
    make("button", { class: "main" }, "Show the code"),
  );
  return openWindow("Add a phone or tablet", "", form);
}

const rightsOf = ({ read_only: reads, prefix, TTL: ttl }) => {
  const keys = prefix ? `only ${atob(prefix)}` : "everything";
  const days = Number(ttl) > 0 && `, for ${Math.ceil(Number(ttl) / DAY_S)} more days`;
  return `${reads ? "Reads" : "Reads and changes"} ${keys}${days || ""}`;
};

/** Ending an access needs a second tap, because it cannot be undone. */
function accessRow(access, changed) {
  const end = async () => {
    if (!button.dataset.sure) {
      button.dataset.sure = "yes";
      button.textContent = "End for good";
      button.setAttribute("aria-label", `End for good: ${access.name}`);
      return;
    }
    try {
      const { unaware = [] } = await post("v3/cluster/access/revoke", { name: access.name });
      const late = unaware.length ? `. ${capital(list(unaware))} cannot be reached, and accepts it until then` : "";
      tellDone(`${access.name} can no longer open this page${late}`);
    } catch (refused) {
      tellDone(refused.message);
    }
    changed();
  };
  const button = make("button", { class: "danger", "aria-label": `End access of ${access.name}`, onclick: end }, "End access");
  const isOwn = access.name === hello.limits.access;
  return make("li", {}, make("div", { class: "who" }, make("h3", {}, access.name), make("p", { class: "about" }, isOwn ? "This device" : rightsOf(access))), button);
}

/** Phones, laptops and the backup, for those who may manage them. */
export function accesses() {
  const keep = keeper();
  const [list, count] = [make("ul", { class: "lines" }), make("p", { class: "about" }, "")];
  const phones = make("section", {}, make("header", {}, make("h2", {}, "Phones and laptops"), make("button", { onclick: () => addPhone().addEventListener("close", read) }, icon("phone"), "Add")), list, count);
  const text = () => (allBoards().length === 1 ? "One board has no copy elsewhere. Keep one on your computer." : "The boards keep copies for each other. A backup also helps against a mistake or a fire.");
  const about = make("p", {}, text());
  const download = make("a", { class: "button", href: "/page/backup", download: "" }, icon("save"), "Download a backup");
  const advice = make("p", { class: "about" }, ...sentence("`solder restore FILE` on a new board brings it back."));
  const element = make("div", { class: "halves", hidden: true }, phones, make("section", {}, make("header", {}, make("h2", {}, "Backup")), about, make("p", { class: "buttons" }, download), advice));
  const read = async () => {
    if (house.lostAt || hello.limits.prefix || hello.limits.readOnly) return (element.hidden = true);
    const { accesses: known = [], message } = await post("v3/cluster/access/list", {}).catch((refused) => refused);
    element.hidden = false;
    arrange(list, known.map((access) => keep(access.name, access, () => accessRow(access, read))));
    count.textContent = message ? capital(message) : known.length ? "" : "None yet. So far this page opens only on the board itself.";
  };
  let isRead = false;
  return {
    element,
    draw() {
      about.textContent = text();
      if (isRead || !hello.board) return;
      isRead = true;
      read();
    },
  };
}
