// The editor for one key: its value, lease and history. A write succeeds only if the key still has the displayed revision.

import { bidi, buttonRow, compact, copyBlock, el, errorLine, isolate, labelled, mutedLine, setContent, showError, showToast, svgEl, textInput } from "./dom.js";
import { capitalize, formatTimestamp, plural } from "./format.js";
import { apiGet, apiPost, canWrite, fromHex, toHex } from "./server.js";

/** A longer key may not fit in a title or a message on a phone. */
const KEY_CHARS_MAX = 40;

/** Removes the middle of a long key. The end usually distinguishes it from its neighbours. */
export function abbreviateKey(text) {
  const letters = [...text];
  return letters.length > KEY_CHARS_MAX ? `${letters.slice(0, 20).join("")}…${letters.slice(-19).join("")}` : text;
}

/** Indents JSON, and returns other text unchanged. */
function prettyPrint(value) {
  try {
    const parsed = JSON.parse(value);
    const withoutSpaces = (text) => text.replace(/\s/g, "");
    // Parsing can round large numbers.
    const isLossless = withoutSpaces(JSON.stringify(parsed)) === withoutSpaces(value);
    return typeof parsed === "object" && parsed && isLossless ? JSON.stringify(parsed, null, 2) : value;
  } catch {
    return value;
  }
}

function isJsonObjectOrArray(text) {
  try {
    const parsed = JSON.parse(text);
    return typeof parsed === "object" && parsed !== null;
  } catch {
    return false;
  }
}

/** Empty if the value was written before the board started. */
const writtenAt = ({ age }) => (age === null ? "" : formatTimestamp(new Date(Date.now() - age * 1000)));

const isNumeric = (value) => value.trim() !== "" && Number.isFinite(Number(value));

function describeKey(record) {
  if (record.isGone) return "This key was deleted";
  const { size, revision, version, canEdit, lease } = record;
  const time = writtenAt(record);
  const facts = [time && `written ${time}`, size, `revision ${revision}`, version > 1 && `changed ${plural(version - 1, "time")}`, !canEdit && "preview only: the value is binary or too large", lease];
  return capitalize(compact(facts).join(" · "));
}

/** `id` is the key in hexadecimal, and `deleted` is the revision of its deletion. Calls `onSaved` after each write. */
export function keyEditor(id, { isNew = false, deleted = 0 }, onSaved) {
  let record = { revision: 0 };
  let initialText = "";
  // The next request for history returns the versions before this revision.
  let before = 0;
  // The values loaded so far, newest first.
  let values = [];
  const keyText = fromHex(id);
  const name = textInput({ id: "name", value: keyText });
  const input = el("textarea", { id: "value", dir: "auto", rows: "4", spellcheck: "false", autocapitalize: "none", oninput: clearWarning });
  const [facts, message] = [mutedLine(), errorLine()];
  // An unedited value is saved with its original formatting.
  const editedValue = () => (input.value === initialText ? record.value || "" : input.value);
  const saveButton = el("button", { class: "main", onclick: save }, "Save");
  const saveAnywayButton = el("button", { hidden: true, onclick: () => write(editedValue(), "Saved") }, "Save anyway");
  const deleteButton = el("button", { class: "danger", hidden: isNew, onclick: () => write(null, "Deleted") }, "Delete");
  const reloadButton = el("button", { hidden: true, onclick: load }, "Load the new value");
  const olderButton = el("button", { hidden: true, onclick: loadHistory }, "Show more");
  const [versions, chart] = [el("ol", { class: "versions" }), el("div")];

  function save() {
    if (!isJsonObjectOrArray(initialText) || isJsonObjectOrArray(input.value)) return write(editedValue(), "Saved");
    setContent(message, "Not saved: the value is no longer a valid JSON object or array.");
    saveAnywayButton.hidden = false;
  }

  function clearWarning() {
    if (!saveAnywayButton.hidden) setContent(message);
    saveAnywayButton.hidden = true;
  }

  async function load() {
    try {
      record = await apiGet("key", { key: id });
    } catch (error) {
      return showError(message, error);
    }
    const { isGone, canEdit, value } = record;
    setContent(message);
    input.value = isGone ? "" : canEdit ? prettyPrint(value) : value;
    // A text area changes CRLF to LF, which is not an edit.
    initialText = input.value;
    input.rows = Math.min(14, initialText.split("\n").length + 1);
    input.readOnly = saveButton.hidden = !canWrite(id) || (!isGone && !canEdit);
    deleteButton.hidden = isGone || !canWrite(id);
    reloadButton.hidden = saveAnywayButton.hidden = true;
    setContent(facts, describeKey(record));
    before = isGone ? deleted : record.revision;
    values = canEdit ? [value] : [];
    setContent(versions);
    if (before) loadHistory();
  }

  /** Writes a value, or deletes the key if `value` is null. Offers to undo the write if the old state can be restored. */
  async function write(value, verb) {
    setContent(message);
    saveAnywayButton.hidden = true;
    const key = isNew ? toHex(name.value) : id;
    const previous = record;
    try {
      const { revision } = await apiPost(value === null ? "delete" : "change", { key, revision: previous.revision || 0, value });
      const revert = () => (previous.revision ? apiPost("change", { key, revision: value === null ? 0 : revision, value: previous.value }) : apiPost("delete", { key, revision }));
      const canUndo = !previous.revision || (previous.canEdit && !previous.lease);
      showToast([verb, bidi` ${abbreviateKey(fromHex(key))}`], canUndo && (() => revert().then(onSaved)));
      onSaved();
      if (!isNew) load();
    } catch (error) {
      showError(message, error);
      reloadButton.hidden = isNew || error.status !== 400;
    }
  }

  async function loadHistory() {
    try {
      const response = await apiGet("history", { key: id, before });
      before = response.before;
      for (const version of response.versions) {
        const attributes = { "aria-label": `Restore revision ${version.revision}`, onclick: () => write(version.value, "Restored") };
        const restoreButton = version.canEdit && canWrite(id) && el("button", attributes, "Restore");
        versions.append(el("li", {}, el("span", { class: "muted" }, writtenAt(version) || `revision ${version.revision}`), version.isDeleted ? el("span", {}, "Deleted") : el("code", { class: "clamp" }, isolate(version.value)), restoreButton));
        if (!version.isDeleted) values.push(version.value);
      }
      olderButton.hidden = Boolean(response.end);
      if (response.end) versions.append(el("li", { class: "end" }, response.end));
      setContent(chart, values.length > 2 && values.every(isNumeric) && stepChart(values.map(Number).reverse()));
    } catch (error) {
      showError(message, error);
    }
  }

  /** Reloads the key if another client has changed it. Unsaved edits are kept, with a warning. */
  async function refresh() {
    if (isNew) return;
    const current = await apiGet("key", { key: id }).catch(() => record);
    if ((current.revision || 0) === (record.revision || 0)) return;
    if (input.value === initialText) return load();
    setContent(message, "Another client changed this key. Load the new value before you save.");
    reloadButton.hidden = false;
  }

  const content = [
    isNew ? el("div", {}, labelled("Key", name)) : abbreviateKey(keyText) !== keyText && el("details", {}, el("summary", {}, "Show the full key"), copyBlock(keyText)),
    el("div", {}, labelled("Value", input), facts),
    message,
    buttonRow(saveButton, saveAnywayButton, reloadButton, deleteButton),
    !isNew && el("section", {}, chart, el("h3", {}, "History"), versions, olderButton),
  ];
  if (!isNew) load();
  return { element: el("div", { class: "details" }, content), refresh, id: isNew ? "" : id };
}

/** Plots a numeric key's values, oldest first. They are evenly spaced, because not all of them have a time. */
function stepChart(numbers) {
  const [low, high] = [Math.min(...numbers), Math.max(...numbers)];
  const y = (value) => (40 - ((value - low) / (high - low || 1)) * 40).toFixed(1);
  const step = 240 / numbers.length;
  const path = numbers.map((value, index) => `${index ? "V" : "M0 "}${y(value)}H${((index + 1) * step).toFixed(1)}`);
  const label = `From ${low} to ${high}, now ${numbers[numbers.length - 1]}`;
  return svgEl("svg", { class: "spark step-chart", viewBox: "-2 -4 246 48", role: "img", "aria-label": label }, svgEl("path", { d: path.join("") }));
}
