// Keys: folders and values on one side, the chosen key with its history on the other. On a phone it is a window.

import { icon, make, openWindow, sentence, set, say } from "./dom.js";
import { keyView, textOf } from "./key.js";
import { searchField } from "./search.js";
import { digits, get, hello } from "./server.js";
import { capital } from "./words.js";

/** More screenfuls than this are not read again after a change. */
const PAGES_MAX = 5;

const isPair = () => matchMedia("(min-width: 60rem)").matches;

/** The way to a folder: a link for each step. */
function way(below) {
  const links = [make("a", { href: "#keys" }, "All keys")];
  let end = 0;
  const text = below ? textOf(below) : "";
  for (const step of text.match(/[^/]*\/|[^/]+$/g) || []) {
    end += digits(step).length;
    links.push(make("a", { href: `#keys/${below.slice(0, end)}` }, step));
  }
  set(links[links.length - 1], "aria-current", "location");
  return links;
}

function entry({ folder, key, text, value, isCut, hasLease, deleted }, open) {
  if (folder) return make("li", {}, make("a", { class: "key", href: `#keys/${folder}` }, make("span", {}, text), make("span", { class: "value" }), icon("next")));
  const shown = deleted ? "deleted" : value !== undefined && (isCut ? `${value}…` : value);
  const lease = hasLease && make("span", { class: "pill" }, "lease");
  const show = () => open(key, { deleted });
  return make("li", { "data-gone": Boolean(deleted) }, make("button", { class: "key", "data-id": key, onclick: show }, make("span", { class: "name" }, text || "(empty)"), lease, make("span", { class: "value" }, shown)));
}

export const keys = {
  title: "Keys",

  open(below) {
    Object.assign(this, { below, pages: 1, next: null, chosen: null, search: 0 });
    this.path = make("nav", { class: "way", "aria-label": "Folder" }, ...way(below));
    this.list = make("ul", { class: "tree" });
    this.status = make("p", { class: "about", role: "status" });
    this.more = make("button", { hidden: true, onclick: () => this.go() }, "Show more");
    this.gone = make("button", { onclick: () => this.showGone() }, "Show deleted keys");
    this.field = searchField("Search all keys", (text) => this.find(text));
    this.view = make("section", { class: "view", hidden: true });
    const add = !hello.limits.readOnly && make("button", { "aria-label": "New key", onclick: () => this.show(this.below, { isNew: true }) }, icon("plus"), "New");
    const side = make("div", {}, make("div", { class: "bar" }, this.field, add), this.path, this.status, this.list, make("p", { class: "buttons" }, this.more, this.gone));
    this.read();
    return [make("h2", { class: "hidden" }, "Keys"), make("div", { class: "pair" }, side, this.view)];
  },

  draw() {},

  /** Something below the prefix in view has changed. */
  changed() {
    if (!this.field.value && this.pages <= PAGES_MAX) this.read();
    if (this.chosen && this.chosen.element.isConnected) this.chosen.check();
  },

  show(id, about = {}) {
    this.chosen = keyView(id, about, () => {
      if (this.window) this.window.close();
      this.read();
    });
    const title = about.isNew ? "New key" : textOf(id) || "(empty)";
    this.window = null;
    this.view.hidden = true;
    if (isPair() && !about.isNew) {
      this.view.replaceChildren(make("h3", { class: "mono" }, title), this.chosen.element);
      this.view.hidden = false;
      this.mark();
    } else this.window = openWindow(title, "", this.chosen.element);
  },

  mark() {
    const id = this.chosen && !this.view.hidden && this.chosen.id;
    for (const button of this.list.querySelectorAll("button.key")) set(button, "aria-current", button.dataset.id === id && "true");
  },

  fill(entries) {
    return entries.map((one) => entry(one, (key, about) => this.show(key, about)));
  },

  /** Reads as many screenfuls again as are shown. */
  async read() {
    const search = ++this.search;
    const all = [];
    try {
      let from = "";
      for (let page = 0; page < this.pages && from !== null; page++) {
        const answer = await get("keys", { below: this.below, from });
        if (search !== this.search) return;
        // An access to one prefix begins there.
        if (answer.below !== this.below) this.path.replaceChildren(...way(answer.below));
        all.push(...answer.entries);
        from = answer.next;
      }
      this.next = from;
    } catch (error) {
      if (search === this.search) this.tell(error);
      return;
    }
    say(this.status, "");
    this.more.hidden = this.next === null;
    const held = document.activeElement && this.list.contains(document.activeElement) && document.activeElement.dataset.id;
    this.list.replaceChildren(...(all.length ? this.fill(all) : [make("li", { class: "none" }, this.none())]));
    if (held) this.list.querySelector(`[data-id="${held}"]`)?.focus({ preventScroll: true });
    this.mark();
  },

  tell(error) {
    this.status.replaceChildren(...sentence(capital(error.message)));
  },

  none() {
    return make("p", {}, ...sentence("Programs and people can keep settings here, and all boards see the same. `solder put greeting hello` on a board writes one."));
  },

  /** Keys that were deleted since the history begins. */
  async showGone() {
    const search = ++this.search;
    say(this.status, "Reading the history…");
    try {
      const { entries } = await get("gone", { below: this.below });
      if (search !== this.search) return;
      say(this.status, entries.length ? "" : "No deleted key is left in the history.");
      this.list.querySelectorAll("[data-gone]").forEach((element) => element.remove());
      this.list.append(...this.fill(entries));
    } catch (error) {
      this.tell(error);
    }
  },

  /** The next screenful of the folder or of the search. */
  async go() {
    if (this.field.value) return this.searchOn(this.field.value, ++this.search);
    this.pages++;
    try {
      const answer = await get("keys", { below: this.below, from: this.next });
      this.next = answer.next;
      this.more.hidden = this.next === null;
      this.list.append(...this.fill(answer.entries));
    } catch (error) {
      this.tell(error);
    }
  },

  find(text) {
    const search = ++this.search;
    this.path.hidden = this.gone.hidden = Boolean(text);
    this.pages = 1;
    if (!text) return this.read();
    // Typing goes on for a moment.
    setTimeout(() => {
      if (search !== this.search) return;
      Object.assign(this, { next: "", searched: 0, found: 0 });
      this.list.replaceChildren();
      this.searchOn(text, search);
    }, 200);
  },

  /** Until a screenful is found, or all keys were looked at. */
  async searchOn(text, search) {
    const enough = this.found + 50;
    this.more.hidden = true;
    try {
      while (this.next !== null && this.found < enough) {
        const answer = await get("find", { text, from: this.next });
        if (search !== this.search) return;
        this.next = answer.next;
        this.searched += answer.searched;
        this.found += answer.entries.length;
        this.list.append(...this.fill(answer.entries));
        const none = `No key contains “${text}”. There are ${this.searched} keys.`;
        const some = `${this.found} found in ${this.searched} keys${this.next === null ? "" : " so far"}`;
        say(this.status, this.next === null && !this.found ? none : some);
      }
      this.more.hidden = this.next === null;
    } catch (error) {
      this.tell(error);
    }
  },
};
