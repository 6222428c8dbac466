// The earlier values of a key. Each is shown in full, with the parts that the next value changed.

import { diff } from "./diff.js";
import { announce, bidi, el, elementCache, joinNodes, mutedLine } from "./dom.js";
import { svgEl, syncChildren } from "./dom.js";
import { formatTimestamp } from "./format.js";
import { actionButton, button } from "./forms.js";
import { query } from "./queries.js";
import { scheduleRender } from "./render.js";
import { apiGet } from "./server.js";

/** @import { Part } from "./diff.js" */
/** @import { KeyRecord } from "./key.js" */

/**
 * @typedef {object} Version A value, or a deletion. The server's `key.rs` defines it.
 * @property {number} revision
 * @property {string} value
 * @property {boolean} [canEdit] If not, `value` is only a preview.
 * @property {boolean} [isDeleted]
 * @property {Date | null} [writtenAt]
 */

/** The line below a value names this many changes, and this much of each. */
const CHANGES_MAX = 3;
const CHANGE_CHARS_MAX = 40;

/**
 * Turns a version's age into a time. The age is null if the value is older than the board's start.
 * @template {{ age?: number | null }} T
 * @param {T} version
 */
export function withTime(version) {
  const { age } = version;
  const writtenAt = typeof age === "number" ? new Date(Date.now() - age * 1000) : null;
  return { ...version, writtenAt };
}

/**
 * @param {KeyRecord} record
 * @param {number} pages
 * @param {AbortSignal} signal
 */
async function loadVersions(record, pages, signal) {
  /** @type {Version[]} Newest first, starting with the current value. */
  const versions = record.isGone ? [] : [record];
  let page = { before: record.historyBefore, end: "", versions: [] };
  for (let count = 0; count < pages && !page.end; count++) {
    page = await apiGet("history", { key: record.key, before: page.before }, signal);
    versions.push(...page.versions.map(withTime));
  }
  return { versions, skipped: record.isGone ? 0 : 1, end: page.end };
}

/** @param {string} text */
function quote(text) {
  const visible = text.replaceAll("\r", "\\r").replaceAll("\n", "\\n");
  const isLong = visible.length > CHANGE_CHARS_MAX;
  return bidi`“${isLong ? `${visible.slice(0, CHANGE_CHARS_MAX)}…` : visible}”`;
}

/** @param {Part} part */
function describeChange({ before, after }) {
  if (!before) return [quote(after), " was added"];
  return after ? [quote(before), " became ", quote(after)] : [quote(before), " was removed"];
}

/**
 * Shows a whole value, and marks the parts in which it differs from `other`.
 * @param {string} value
 * @param {string} other
 */
export function markedValue(value, other) {
  const parts = diff(value, other);
  const changes = parts.some(({ isSame }) => isSame) ? parts.filter(({ isSame }) => !isSame) : [];
  const content = parts.map((part) => {
    return changes.includes(part) ? el("mark", {}, part.before) : part.before;
  });
  return { element: el("code", { class: "full-value", dir: "auto" }, content), changes };
}

/**
 * @param {Version} version
 * @param {Version | undefined} next The version that has replaced it.
 */
function versionValue(version, next) {
  if (version.isDeleted) return el("span", {}, "Deleted");

  const isComparable = version.canEdit && next?.canEdit;
  const { element, changes } = markedValue(version.value, isComparable ? next.value : "");
  const described = changes.slice(0, CHANGES_MAX).map(describeChange);
  const rest = changes.length > CHANGES_MAX && `${changes.length - CHANGES_MAX} more changes`;

  let note = changes.length > 0 && ["Then ", joinNodes([...described, rest], ", "), "."];
  if (!version.canEdit) note = ["Preview only: the value is binary or too large."];
  if (isComparable && version.value === next.value) note = ["Then it was written again."];
  return el("div", {}, element, note && mutedLine(note));
}

/**
 * Plots a numeric key's values. They are evenly spaced, because not all of them have a time.
 * @param {number[]} numbers Oldest first.
 */
function stepChart(numbers) {
  const low = Math.min(...numbers);
  const high = Math.max(...numbers);
  const width = 240 / numbers.length;
  const steps = numbers.map((value, index) => {
    const y = 40 - ((value - low) / (high - low || 1)) * 40;
    return `${index ? "V" : "M0 "}${y.toFixed(1)}H${((index + 1) * width).toFixed(1)}`;
  });

  const label = `From ${low} to ${high}, last ${numbers[numbers.length - 1]}`;
  const attributes = { class: "spark step-chart", viewBox: "-2 -4 246 48", role: "img" };
  return svgEl("svg", { ...attributes, "aria-label": label }, svgEl("path", { d: steps.join("") }));
}

/** @param {string} value */
function isNumeric(value) {
  return value.trim() !== "" && Number.isFinite(Number(value));
}

export class KeyHistory {
  /** @param {(value: string) => void} restore */
  constructor(restore) {
    this.restore = restore;
    this.pages = 1;
    this.cached = elementCache();

    this.chart = el("div");
    this.status = mutedLine();
    this.list = el("ol", { class: "versions" });
    this.end = mutedLine();
    this.more = button("Show more", () => {
      this.pages++;
      scheduleRender();
    });
    const heading = el("h3", {}, "History");
    this.element = el("section", { class: "history" });
    this.element.append(this.chart, heading, this.status, this.list, this.end, this.more);
  }

  /** @param {KeyRecord} record */
  render(record) {
    const history = query(`history ${record.key}`, [record.revision, this.pages], (signal) => {
      return loadVersions(record, this.pages, signal);
    });
    const { versions = [], skipped = 0, end = "" } = history.data ?? {};

    announce(this.status, history.describe("the history"));
    announce(this.end, end);
    this.more.hidden = !history.data || Boolean(end);

    const rows = versions.slice(skipped).map((version, index) => {
      return this.row(version, versions[index + skipped - 1], record.canWrite);
    });
    syncChildren(this.list, rows);

    const values = versions.filter(({ isDeleted }) => !isDeleted).map(({ value }) => value);
    const hasChart = values.length > 2 && values.every(isNumeric);
    const chart = () => stepChart(values.map(Number).reverse());
    syncChildren(this.chart, hasChart && this.cached("chart", values, chart));
  }

  /**
   * @param {Version} version
   * @param {Version | undefined} next
   * @param {boolean} canWrite
   */
  row(version, next, canWrite) {
    const { revision, value, canEdit, writtenAt } = version;
    const time = writtenAt ? formatTimestamp(writtenAt) : `revision ${revision}`;

    return this.cached(revision, [time, next?.revision, canWrite], () => {
      const restore = actionButton("Restore", () => this.restore(value));
      restore.setAttribute("aria-label", `Restore revision ${revision}`);
      const label = el("span", { class: "muted" }, time);
      return el("li", {}, label, canEdit && canWrite && restore, versionValue(version, next));
    });
  }
}
