// The editor for one key. A write succeeds only if the key still has the revision that is shown.

import { showToast } from "./dialogs.js";
import { applyEdit, asShown } from "./diff.js";
import { announce, bidi, buttonRow, compact, copyBlock, el, elementCache } from "./dom.js";
import { errorLine, errorText, labelled, mutedLine, statusLine } from "./dom.js";
import { setAttr, syncChildren, textInput } from "./dom.js";
import { capitalize, formatTimestamp, plural } from "./format.js";
import { actionButton, button, openForm } from "./forms.js";
import { KeyHistory, markedValue, withTime } from "./key-history.js";
import { every, query } from "./queries.js";
import { scheduleRender } from "./render.js";
import { apiGet, fromHex, toHex, writeKey } from "./server.js";
import { model } from "./state.js";

/**
 * @typedef {object} KeyRecord The server's `key.rs` defines it.
 * @property {string} key In hexadecimal.
 * @property {number} revision 0 if the key does not exist.
 * @property {string} value
 * @property {boolean} [isGone]
 * @property {boolean} [canEdit] If not, `value` is only a preview.
 * @property {boolean} canWrite Whether this browser has the permission.
 * @property {number} historyBefore
 * @property {number} version
 * @property {string} [size]
 * @property {string} [lease]
 * @property {Date | null} [writtenAt]
 */

/** A longer key may not fit in a title or a message on a phone. */
const KEY_CHARS_MAX = 40;

/** Renewing a lease does not change its keys, so its remaining time is polled. */
const LEASE_POLL_MS = 2000;

/** The text area's height allows for lines that wrap on a phone. */
const ROW_CHARS = 40;
const ROWS_MAX = 14;

/** @typedef {keyof typeof DONE} Action */
const DONE = { Save: "Saved", Restore: "Restored", Delete: "Deleted" };

/**
 * Returns a key's name for a title or a message. A long name loses its middle.
 * @param {string} key In hexadecimal.
 */
export function keyTitle(key) {
  const letters = [...fromHex(key)];
  if (letters.length <= KEY_CHARS_MAX) return letters.join("");

  return `${letters.slice(0, 20).join("")}…${letters.slice(-19).join("")}`;
}

/** @param {string} text */
function isJsonObjectOrArray(text) {
  try {
    const parsed = JSON.parse(text);
    return typeof parsed === "object" && parsed !== null;
  } catch {
    return false;
  }
}

/** @param {KeyRecord} record */
function describeKey({ isGone, writtenAt, size, revision, version, canEdit, lease }) {
  if (isGone) return "This key was deleted";

  const facts = [
    writtenAt && `written ${formatTimestamp(writtenAt)}`,
    size,
    `revision ${revision}`,
    version > 1 && `changed ${plural(version - 1, "time")}`,
    !canEdit && "preview only: the value is binary or too large",
    lease,
  ];
  return capitalize(compact(facts).join(" · "));
}

/**
 * Says why Undo could not revert a write. Returns null if it could.
 * @param {KeyRecord} record
 * @param {string | null} value Null for a deletion.
 */
function findLoss({ isGone, canEdit, lease }, value) {
  if (!isGone && !canEdit) return "The value is binary or too large, so this cannot be undone.";
  if (lease && value === null) {
    return "The key has a lease, so a running program may depend on it. This cannot be undone.";
  }
  return null;
}

/**
 * @param {string} key
 * @param {AbortSignal} [signal]
 * @returns {Promise<KeyRecord>}
 */
async function loadKey(key, signal) {
  return withTime({ revision: 0, value: "", ...(await apiGet("key", { key }, signal)) });
}

/** @returns {HTMLTextAreaElement} */
function valueInput() {
  const attributes = { dir: "auto", rows: "4", spellcheck: "false", autocapitalize: "none" };
  return el("textarea", { id: "value", ...attributes });
}

/** @param {string} prefix The start of the name, in hexadecimal. */
export function openNewKeyForm(prefix) {
  const name = textInput({ id: "name", value: fromHex(prefix), required: true });
  const input = valueInput();
  // The side panel may have an editor too.
  input.id = "new-value";

  openForm({
    heading: () => ({ title: "New key" }),
    fields: [labelled("Key", name), labelled("Value", input)],
    action: "Save",
    async submit() {
      const key = toHex(name.value);
      const { undo } = await writeKey({ key, revision: 0, value: "" }, input.value);
      showToast(bidi`Saved ${keyTitle(key)}`, undo);
    },
  });
}

/** Follows a key in the model. Its text is a *draft* once the user has changed it. */
export class KeyEditor {
  /**
   * @param {string} key In hexadecimal.
   * @param {() => void} onWritten
   */
  constructor(key, onWritten) {
    this.key = key;
    this.onWritten = onWritten;
    /** @type {KeyRecord | undefined} The key as it was last drawn. */
    this.current = undefined;
    /** The version from which the text has started. */
    this.base = { revision: 0, value: "" };
    this.isSending = false;
    /** @type {KeyRecord | null} The last record from before this editor's own write. */
    this.overwritten = null;
    this.hasBrokenJson = false;
    /** @type {Error | null} Why the last write has failed. */
    this.error = null;
    this.hadLeader = true;

    this.cached = elementCache();
    this.history = new KeyHistory((value) => this.tryWrite(value, "Restore"));
    this.status = statusLine();
    this.input = valueInput();
    this.input.addEventListener("input", () => this.clearErrors());
    this.facts = mutedLine();
    this.message = errorLine();
    this.theirs = el("div");
    this.buttons = {
      save: actionButton("Save", () => this.save(), "main"),
      force: actionButton("Save anyway", () => this.saveAnyway()),
      discard: button("Discard my changes", () => this.discard()),
      remove: actionButton("Delete", () => this.tryWrite(null, "Delete"), "danger"),
    };
    this.element = this.createElement();
  }

  /** @returns {HTMLElement} */
  createElement() {
    const name = fromHex(this.key);
    const summary = el("summary", {}, "Show the full key");
    const content = [
      this.status,
      keyTitle(this.key) !== name && el("details", {}, summary, copyBlock(name)),
      el("div", {}, labelled("Value", this.input), this.facts),
      buttonRow(Object.values(this.buttons)),
      this.message,
      this.theirs,
      this.history.element,
    ];
    return el("div", { class: "details" }, content);
  }

  hasDraft() {
    return this.input.value !== asShown(this.base.value);
  }

  /** A write lasts until the model has its result. */
  isWriting() {
    return this.isSending || this.current === this.overwritten;
  }

  hasConflict() {
    const { current, base } = this;
    return current !== undefined && current.revision !== base.revision && !this.isWriting();
  }

  queryKey() {
    const { key } = this;
    const version = [model.keyChanges, this.current?.lease && every(LEASE_POLL_MS)];
    return query(`key ${key}`, version, (signal) => loadKey(key, signal));
  }

  render() {
    const record = this.queryKey();
    announce(this.status, record.describe("the key"));
    this.current = record.data;
    if (this.current) {
      if (!this.isWriting()) this.follow(this.current);
      announce(this.facts, describeKey(this.current));
      this.history.render(this.current);
    } else if (!this.hasDraft()) {
      this.follow({ revision: 0, value: "" });
    }
    this.facts.hidden = this.history.element.hidden = !this.current;

    // The error of a write without a quorum ends when the quorum is back.
    if (model.cluster.hasLeader && !this.hadLeader) this.error = null;
    this.hadLeader = model.cluster.hasLeader;
    this.renderControls();
  }

  /**
   * Shows the key's value, unless that would lose a draft.
   * @param {Pick<KeyRecord, "revision" | "value" | "isGone">} record
   */
  follow({ revision, value, isGone }) {
    const hadDraft = this.hasDraft();
    const isSameValue = !isGone && value === this.base.value;
    if (hadDraft && !isSameValue && this.input.value !== asShown(value)) return;

    this.base = { revision, value };
    if (!hadDraft && this.hasDraft()) {
      this.input.value = value;
      const rows = value.split("\n").length + Math.ceil(value.length / ROW_CHARS);
      this.input.rows = Math.min(rows + 1, ROWS_MAX);
    }
  }

  renderControls() {
    const { current, buttons } = this;
    const isEditable = Boolean(current?.canWrite && (current.isGone || current.canEdit));
    this.input.readOnly = !isEditable && !this.hasDraft();
    buttons.save.hidden = !isEditable;
    // If the button were hidden, "Save anyway" would move below the user's finger.
    setAttr(buttons.save, "aria-disabled", this.hasConflict() && "true");
    buttons.force.hidden = !current?.canWrite || !(this.hasBrokenJson || this.hasConflict());
    buttons.discard.hidden = !this.hasDraft();
    buttons.remove.hidden = !current?.canWrite || Boolean(current.isGone);
    announce(this.message, this.describeProblem());

    const hasNewValue = current && !current.isGone && this.hasConflict();
    syncChildren(this.theirs, hasNewValue && this.newValue(current));
    this.theirs.hidden = !hasNewValue;
  }

  /** @param {KeyRecord} record */
  newValue({ revision, value }) {
    return this.cached("new value", revision, () => {
      const { element } = markedValue(value, this.base.value);
      return el("div", {}, el("h3", {}, "The new value"), element);
    });
  }

  describeProblem() {
    if (this.hasConflict()) {
      const change = this.current?.isGone ? "was deleted" : "has changed";
      return `Your text is not saved, and the key ${change} since you began to edit it.`;
    }
    if (this.hasBrokenJson) return "Not saved: the value is no longer a JSON object or array.";
    return this.error && errorText(this.error);
  }

  clearErrors() {
    this.hasBrokenJson = false;
    this.error = null;
    scheduleRender();
  }

  discard() {
    this.input.value = this.base.value;
    this.clearErrors();
  }

  save() {
    if (this.hasConflict()) return this.message.scrollIntoView({ block: "center" });

    const wasJson = isJsonObjectOrArray(this.base.value);
    this.hasBrokenJson = wasJson && !isJsonObjectOrArray(this.input.value);
    if (this.hasBrokenJson) scheduleRender();
    else this.saveAnyway();
  }

  saveAnyway() {
    this.tryWrite(applyEdit(this.base.value, this.input.value), "Save");
  }

  /**
   * Writes a value, or deletes the key if `value` is null. Asks first if that cannot be undone, and
   * if the key has changed since it was drawn.
   * @param {string | null} value
   * @param {Action} action
   */
  async tryWrite(value, action) {
    const shown = this.current;
    if (!shown || this.isWriting()) return;

    const loss = findLoss(shown, value);
    if (loss) return this.ask(loss, value, action);

    const isPlainSave = action === "Save" && !this.hasConflict();
    const error = await this.write(shown, value, action).catch((failure) => failure);
    if (!error) return;

    const latest = error.status === 400 ? await loadKey(this.key).catch(() => shown) : shown;
    // A draft's first conflict needs no question, because the editor then shows both texts.
    const showsConflict = isPlainSave && latest.value !== shown.value;
    if (latest.revision === shown.revision) {
      this.error = error;
    } else if (!showsConflict) {
      this.ask(findLoss(latest, value) ?? "The key has just changed.", value, action);
    }
    scheduleRender();
  }

  /**
   * The answer applies to the key's latest value, because some keys change all the time.
   * @param {string} reason
   * @param {string | null} value
   * @param {Action} action
   */
  ask(reason, value, action) {
    openForm({
      heading: () => ({
        title: `${action} ${keyTitle(this.key)}?`,
        subtitle: reason,
        notice: this.current?.isGone && "This key no longer exists.",
      }),
      action,
      submit: async () => this.write(await loadKey(this.key), value, action),
    });
  }

  /**
   * @param {KeyRecord} record
   * @param {string | null} value
   * @param {Action} action
   */
  async write(record, value, action) {
    this.clearErrors();
    this.isSending = true;
    const { revision, undo } = await writeKey(record, value).finally(() => {
      this.isSending = false;
      scheduleRender();
    });

    const result = this.queryKey();
    result.cancel();
    this.overwritten = result.data ?? null;
    if (action === "Save" && value !== null) this.base = { revision, value };

    const canUndo = !findLoss(record, value);
    showToast(bidi`${DONE[action]} ${keyTitle(this.key)}`, canUndo ? undo : undefined);
    this.onWritten();
  }
}
