// The Keys section: a folder or the results of a search, and the editor of the selected key. On a
// narrow screen, the editor opens in a dialog.

import { describeCutOff, openDialog } from "./dialogs.js";
import { announce, bidi, buttonRow, el, elementCache, icon, isolate, prose } from "./dom.js";
import { setAttr, statusLine, syncChildren } from "./dom.js";
import { plural } from "./format.js";
import { actionButton, button } from "./forms.js";
import { KeyEditor, keyTitle, openNewKeyForm } from "./key.js";
import { query } from "./queries.js";
import { renderNow, scheduleRender } from "./render.js";
import { searchField } from "./search.js";
import { apiGet, firstWritable } from "./server.js";
import { model } from "./state.js";

/**
 * @typedef {object} Entry A key or a folder. The server's `tree.rs` and `deleted.rs` define it.
 * @property {string} text The name to display.
 * @property {string} key In hexadecimal.
 * @property {string} [folder] Replaces `key`.
 * @property {string} [value]
 * @property {boolean} [isCut]
 * @property {boolean} [hasLease]
 * @property {number} [deleted]
 *
 * @typedef {{ entries: Entry[], next: string | null, below: string, searched: number }} Listing
 */

const MATCHES_PER_PAGE = 50;

/** A search starts after this pause in typing. */
const TYPING_PAUSE_MS = 200;

/** A longer name is shortened, and keeps this many letters on each side of a point of interest. */
const NAME_CHARS_MAX = 100;
const CONTEXT_CHARS = 12;

/** @type {Map<string, KeyEditor>} The selected editor and those with a draft, by key. */
const editors = new Map();

window.addEventListener("beforeunload", (event) => {
  if ([...editors.values()].some((editor) => editor.hasDraft())) event.preventDefault();
});

/**
 * @param {"keys" | "find"} path
 * @param {Record<string, string>} parameters
 * @param {(entryCount: number, requestCount: number) => boolean} isEnough
 * @param {AbortSignal} signal
 */
async function loadListing(path, parameters, isEnough, signal) {
  /** @type {Listing} */
  const listing = { entries: [], next: "", below: "", searched: 0 };
  for (let count = 0; listing.next !== null && !isEnough(listing.entries.length, count); count++) {
    const page = await apiGet(path, { ...parameters, from: listing.next }, signal);
    listing.entries.push(...page.entries);
    listing.searched += page.searched ?? 0;
    listing.next = page.next;
    listing.below = page.below ?? "";
  }
  return listing;
}

/**
 * Shortens a long name to its start, its end, and the places where it differs from its neighbours.
 * @param {string} name
 * @param {string[]} neighbours
 */
function shortenName(name, neighbours) {
  const letters = [...name];
  if (letters.length <= NAME_CHARS_MAX) return name;

  const differences = neighbours.map((neighbour) => {
    const others = [...neighbour];
    return letters.findIndex((letter, index) => letter !== others[index]);
  });
  const points = [0, ...differences, letters.length];

  /** @param {number} index */
  const isKept = (index) => points.some((point) => Math.abs(index - point) <= CONTEXT_CHARS);
  const kept = letters.map((letter, index) => {
    if (isKept(index)) return letter;
    return isKept(index - 1) ? "…" : "";
  });
  return kept.join("");
}

/** @param {string} prefix In hexadecimal. */
function breadcrumbs(prefix) {
  const links = [el("a", { href: "#keys" }, "All keys")];
  let path = "";
  for (const folder of prefix.match(/(..)*?2f|.+/g) ?? []) {
    path += folder;
    links.push(el("a", { href: `#keys/${path}`, dir: "auto" }, keyTitle(folder)));
  }

  setAttr(links[links.length - 1], "aria-current", "location");
  return el("nav", { class: "breadcrumbs", "aria-label": "Folder" }, links);
}

/** The section for one folder. */
class KeyBrowser {
  /** @param {string} prefix In hexadecimal. */
  constructor(prefix) {
    this.prefix = prefix;
    this.search = "";
    this.pages = 1;
    this.showsDeleted = false;
    /** @type {{ editor: KeyEditor, dialog?: HTMLDialogElement } | null} */
    this.selected = null;

    this.cached = elementCache();
    this.path = el("div");
    this.status = statusLine();
    this.list = el("ul", { class: "tree" });
    this.title = el("h3", { class: "mono", tabindex: "-1" });
    this.panel = el("section", { class: "view", hidden: true });
    this.add = actionButton([icon("plus"), "New"], () => this.openNewKey());
    this.add.setAttribute("aria-label", "New key");
    this.more = button("Show more", () => this.change({ pages: this.pages + 1 }));
    this.deleted = button("", () => this.change({ showsDeleted: !this.showsDeleted }));
    this.element = this.createElement();
  }

  createElement() {
    let timer = 0;
    const field = searchField("Search all keys", (/** @type {string} */ search) => {
      clearTimeout(timer);
      timer = setTimeout(() => this.change({ search, pages: 1 }), TYPING_PAUSE_MS);
    });

    const bar = el("div", { class: "bar" }, field, this.add);
    const buttons = buttonRow(this.more, this.deleted);
    for (const control of [this.add, this.more, this.deleted]) control.hidden = true;
    const listing = el("div", {}, bar, this.path, this.status, this.list, buttons);
    return el("div", { class: "split" }, listing, this.panel);
  }

  /** @param {{ search?: string, pages?: number, showsDeleted?: boolean }} changes */
  change(changes) {
    Object.assign(this, changes);
    scheduleRender();
  }

  /** Returns the prefix of all keys that are shown. */
  watchedPrefix() {
    const key = this.selected?.editor.key ?? this.prefix;
    return this.search || !key.startsWith(this.prefix) ? "" : this.prefix;
  }

  queryListing() {
    const { search, prefix, pages } = this;
    const version = [model.keyChanges, pages];
    if (search) {
      /** @param {number} entryCount */
      const isEnough = (entryCount) => entryCount >= pages * MATCHES_PER_PAGE;
      return query(`search ${search}`, version, (signal) => {
        return loadListing("find", { text: search }, isEnough, signal);
      });
    }

    return query(`folder ${prefix}`, version, (signal) => {
      return loadListing("keys", { below: prefix }, (_, count) => count >= pages, signal);
    });
  }

  queryDeleted() {
    if (!this.showsDeleted || this.search) return null;

    return query(`deleted ${this.prefix}`, model.keyChanges, (signal) => {
      return /** @type {Promise<Listing>} */ (apiGet("gone", { below: this.prefix }, signal));
    });
  }

  render() {
    const listing = this.queryListing();
    const deleted = this.queryDeleted();
    this.renderSelected();

    // For a client that may read only one folder, the listing starts there.
    const below = listing.data?.below ?? this.prefix;
    syncChildren(this.path, !this.search && this.cached("path", below, () => breadcrumbs(below)));
    this.add.hidden = firstWritable(this.prefix) === null;
    this.more.hidden = !listing.data?.next;
    this.deleted.hidden = Boolean(this.search);
    announce(this.deleted, this.showsDeleted ? "Hide deleted keys" : "Show deleted keys");

    const hasNoDeleted = deleted?.data?.entries.length === 0;
    announce(
      this.status,
      listing.describe(this.search ? "the results" : "the keys") ||
        describeCutOff() ||
        deleted?.describe("the deleted keys") ||
        (hasNoDeleted && "The history has no deleted keys.") ||
        (listing.data && this.describeSearch(listing.data)),
    );

    const entries = [listing, deleted].flatMap((result) => result?.data?.entries ?? []);
    const rows = entries.map((entry, index) => {
      const neighbours = [entries[index - 1], entries[index + 1]].map((it) => it?.text ?? "");
      return this.row(entry, shortenName(entry.text, neighbours));
    });
    const isEmpty = listing.data && !rows.length && !this.search;
    syncChildren(this.list, isEmpty ? this.emptyRow() : rows);
  }

  /** @param {Listing} listing */
  describeSearch({ entries, searched, next }) {
    if (!this.search) return "";
    if (!entries.length) return bidi`No keys match “${this.search}”.`;
    return `Found ${entries.length} of ${plural(searched, "key")}${next ? " so far" : ""}`;
  }

  emptyRow() {
    const advice = " Choose New, or run `solder put greeting hello` on a board.";
    const text = `No keys here yet.${this.add.hidden ? "" : advice}`;
    return this.cached("empty", text, () => el("li", { class: "empty" }, prose(text)));
  }

  /**
   * A row is updated in place, because values change often.
   * @param {Entry} entry
   * @param {string} name
   */
  row({ folder, key, text, value = "", isCut, hasLease, deleted }, name) {
    const row = this.cached(`${folder} ${key} ${Boolean(deleted)}`, name, () => {
      const parts = [
        el("span", { class: "name", dir: "auto" }, name),
        el("span", { class: "pill", hidden: true }),
        el("span", { class: "value", dir: "auto" }),
      ];
      const attributes = { class: "key", "data-id": folder ?? key, title: text };
      const onclick = (/** @type {MouseEvent} */ event) => this.select(key, event.detail === 0);
      const control = folder
        ? el("a", { ...attributes, href: `#keys/${folder}` }, parts, icon("next"))
        : el("button", { ...attributes, onclick }, parts);
      return el("li", { "data-deleted": Boolean(deleted) }, control);
    });
    if (folder) return row;

    const [, pill, preview] = row.firstChild.children;
    const hasDraft = editors.get(key)?.hasDraft();
    pill.hidden = !hasDraft && !hasLease;
    announce(pill, !pill.hidden && (hasDraft ? "unsaved" : "lease"));
    announce(preview, [deleted ? "deleted" : value, isCut && "…"]);
    setAttr(row.firstChild, "aria-current", this.selected?.editor.key === key && "true");
    return row;
  }

  renderSelected() {
    if (this.selected?.dialog?.open === false) this.selected = null;

    const editor = this.selected && !this.selected.dialog && this.selected.editor;
    this.panel.hidden = !editor;
    syncChildren(this.panel, editor && [this.title, editor.element]);
    if (editor) {
      announce(this.title, isolate(keyTitle(editor.key)));
      editor.render();
    }
  }

  /**
   * @param {string} key
   * @param {boolean} isFromKeyboard
   */
  select(key, isFromKeyboard) {
    for (const [other, editor] of editors) {
      if (editor.hasDraft()) editor.clearErrors();
      else editors.delete(other);
    }
    const editor = editors.get(key) ?? new KeyEditor(key, () => keysSection.close());
    editors.set(key, editor);

    const hasSidePanel = matchMedia("(min-width: 60rem)").matches;
    this.selected = { editor, dialog: hasSidePanel ? undefined : openEditorDialog(editor) };
    renderNow();
    this.panel.scrollTop = 0;
    // Otherwise the editor would come only after the whole list.
    if (isFromKeyboard && hasSidePanel) this.title.focus({ preventScroll: true });
  }

  openNewKey() {
    const folder = this.queryListing().data?.below || this.prefix;
    openNewKeyForm(firstWritable(folder) ?? firstWritable(this.prefix) ?? "");
  }
}

/** @param {KeyEditor} editor */
function openEditorDialog(editor) {
  return openDialog({
    content: editor.element,
    hasDraft: () => editor.hasDraft(),
    render() {
      editor.render();
      return { title: keyTitle(editor.key) };
    },
  });
}

let browser = new KeyBrowser("");

export const keysSection = {
  title: "Keys",

  /** @param {string} prefix */
  open(prefix) {
    browser = new KeyBrowser(prefix);
    return [el("h2", { class: "hidden" }, "Keys"), browser.element];
  },

  render: () => browser.render(),
  watchedPrefix: () => browser.watchedPrefix(),

  /** Closes the editor's dialog, if any. Its draft stays in `editors`. */
  close: () => browser.selected?.dialog?.close(),
};
