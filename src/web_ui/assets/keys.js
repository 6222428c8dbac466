// The Keys section: a folder listing and the selected key's editor. On a narrow screen, the editor opens in a dialog.

import { announce, bidi, buttonRow, el, icon, isolate, openDialog, prose, setAttr, setContent, showError, statusLine } from "./dom.js";
import { plural } from "./format.js";
import { abbreviateKey, keyEditor } from "./key.js";
import { searchField } from "./search.js";
import { apiGet, fromHex, session, toHex } from "./server.js";

/** A listing with more pages than this is not reloaded after a change. */
const RELOAD_PAGES_MAX = 5;

const hasSidePanel = () => matchMedia("(min-width: 60rem)").matches;

/** A link for each folder in `prefix`, which is in hexadecimal. */
function breadcrumbs(prefix) {
  const links = [el("a", { href: "#keys" }, "All keys")];
  let end = 0;
  for (const folder of fromHex(prefix).match(/[^/]*\/|[^/]+$/g) || []) {
    end += toHex(folder).length;
    links.push(el("a", { href: `#keys/${prefix.slice(0, end)}`, dir: "auto" }, abbreviateKey(folder)));
  }
  setAttr(links[links.length - 1], "aria-current", "location");
  return links;
}

function keyRow({ folder, key, text, value, isCut, hasLease, deleted }) {
  const name = el("span", { class: "name", dir: "auto" }, abbreviateKey(text) || "(empty)");
  if (folder) return el("li", {}, el("a", { class: "key", href: `#keys/${folder}`, title: text }, name, el("span", { class: "value" }), icon("next")));
  const preview = el("span", { class: "value", dir: "auto" }, deleted ? "deleted" : value, isCut && "…");
  const attributes = { class: "key", "data-id": key, title: text, onclick: () => keysSection.select(key, { deleted }) };
  return el("li", { "data-deleted": Boolean(deleted) }, el("button", attributes, name, hasLease && el("span", { class: "pill" }, "lease"), preview));
}

export const keysSection = {
  title: "Keys",

  open(prefix) {
    // Each new listing or search increments `generation`, so that late responses to earlier requests are ignored.
    Object.assign(this, { prefix, pages: 1, next: null, editor: null, generation: 0 });
    this.path = el("nav", { class: "breadcrumbs", "aria-label": "Folder" }, breadcrumbs(prefix));
    this.list = el("ul", { class: "tree" });
    this.status = statusLine();
    this.moreButton = el("button", { hidden: true, onclick: () => this.loadMore() }, "Show more");
    this.deletedButton = el("button", { onclick: () => this.loadDeleted() }, "Show deleted keys");
    this.field = searchField("Search all keys", (text) => this.search(text));
    this.panel = el("section", { class: "view", hidden: true });
    const addButton = session.limits.writable?.length !== 0 && el("button", { "aria-label": "New key", onclick: () => this.select(this.prefix, { isNew: true }) }, icon("plus"), "New");
    const listing = el("div", {}, el("div", { class: "bar" }, this.field, addButton), this.path, this.status, this.list, buttonRow(this.moreButton, this.deletedButton));
    this.reload();
    return [el("h2", { class: "hidden" }, "Keys"), el("div", { class: "split" }, listing, this.panel)];
  },

  render() {},

  /** Handles a change to a key under the displayed prefix. */
  onKeysChanged() {
    if (!this.field.value && this.pages <= RELOAD_PAGES_MAX) this.reload();
    if (this.editor?.element.isConnected) this.editor.refresh();
  },

  select(id, options) {
    this.editor = keyEditor(id, options, () => {
      this.dialog?.close();
      this.reload();
    });
    const title = options.isNew ? "New key" : abbreviateKey(fromHex(id)) || "(empty)";
    this.panel.hidden = options.isNew || !hasSidePanel();
    this.dialog = this.panel.hidden ? openDialog(title, "", this.editor.element) : null;
    if (!this.dialog) setContent(this.panel, el("h3", { class: "mono" }, isolate(title)), this.editor.element);
    this.markSelected();
  },

  markSelected() {
    const id = !this.panel.hidden && this.editor.id;
    for (const button of this.list.querySelectorAll("button.key")) setAttr(button, "aria-current", button.dataset.id === id && "true");
  },

  /** Reloads all displayed pages. */
  async reload() {
    const generation = ++this.generation;
    const all = [];
    try {
      let from = "";
      for (let page = 0; page < this.pages && from !== null; page++) {
        const response = await apiGet("keys", { below: this.prefix, from });
        if (generation !== this.generation) return;
        // For an access token that is limited to a prefix, the listing starts at that prefix.
        if (response.below !== this.prefix) setContent(this.path, breadcrumbs(response.below));
        all.push(...response.entries);
        from = response.next;
      }
      this.next = from;
    } catch (error) {
      if (generation === this.generation) showError(this.status, error);
      return;
    }
    announce(this.status, "");
    this.moreButton.hidden = this.next === null;
    const focused = this.list.contains(document.activeElement) && document.activeElement.dataset.id;
    setContent(this.list, all.length ? all.map(keyRow) : el("li", { class: "empty" }, prose("No keys here yet. Choose New, or run `solder put greeting hello` on a board.")));
    if (focused) this.list.querySelector(`[data-id="${focused}"]`)?.focus({ preventScroll: true });
    this.markSelected();
  },

  /** Appends the deleted keys that are still in the history. */
  async loadDeleted() {
    const generation = ++this.generation;
    announce(this.status, "Loading the history…");
    try {
      const { entries } = await apiGet("gone", { below: this.prefix });
      if (generation !== this.generation) return;
      announce(this.status, entries.length ? "" : "The history has no deleted keys.");
      this.list.querySelectorAll("[data-deleted]").forEach((element) => element.remove());
      this.list.append(...entries.map(keyRow));
    } catch (error) {
      showError(this.status, error);
    }
  },

  /** Appends the next page of the folder or of the search results. */
  async loadMore() {
    if (this.field.value) return this.continueSearch(this.field.value, ++this.generation);
    this.pages++;
    try {
      const response = await apiGet("keys", { below: this.prefix, from: this.next });
      this.next = response.next;
      this.moreButton.hidden = this.next === null;
      this.list.append(...response.entries.map(keyRow));
    } catch (error) {
      showError(this.status, error);
    }
  },

  search(text) {
    const generation = ++this.generation;
    this.path.hidden = this.deletedButton.hidden = Boolean(text);
    this.pages = 1;
    if (!text) return this.reload();
    // Wait for a pause in typing.
    setTimeout(() => {
      if (generation !== this.generation) return;
      Object.assign(this, { next: "", searched: 0, found: 0 });
      setContent(this.list);
      this.continueSearch(text, generation);
    }, 200);
  },

  /** Searches until it has found another page of results or has scanned all keys. */
  async continueSearch(text, generation) {
    const limit = this.found + 50;
    this.moreButton.hidden = true;
    try {
      while (this.next !== null && this.found < limit) {
        const response = await apiGet("find", { text, from: this.next });
        if (generation !== this.generation) return;
        this.next = response.next;
        this.searched += response.searched;
        this.found += response.entries.length;
        this.list.append(...response.entries.map(keyRow));
        const progress = `Found ${this.found} of ${plural(this.searched, "key")}${this.next === null ? "" : " so far"}`;
        announce(this.status, this.next === null && !this.found ? bidi`No keys match “${text}”.` : progress);
      }
      this.moreButton.hidden = this.next === null;
    } catch (error) {
      showError(this.status, error);
    }
  },
};
