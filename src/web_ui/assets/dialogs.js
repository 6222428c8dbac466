// Modal dialogs, which are bottom sheets on a phone, and the toast that confirms an action.

import { announce, bidi, el, errorText, icon, mutedLine, setAttr, setContent } from "./dom.js";
import { formatTime } from "./format.js";
import { scheduleRender } from "./render.js";
import { session } from "./server.js";
import { isCutOff, model } from "./state.js";

/**
 * @typedef {object} Heading
 * @property {string} title
 * @property {unknown} [subtitle]
 * @property {unknown} [notice] Says that the subject is gone, or has changed under the user.
 *
 * @typedef {object} DialogOptions
 * @property {unknown} content
 * @property {() => Heading} render Updates the content from the model, after each of its changes.
 * @property {() => boolean} [hasDraft] Tells whether closing by accident would lose something.
 */

/** @type {Map<HTMLDialogElement, { update: () => void, hasDraft: () => boolean }>} Bottom first. */
const dialogs = new Map();

const toast = /** @type {HTMLElement} */ (document.getElementById("toast"));

/** A dialog covers the page's own notice. */
function describeConnection() {
  if (model.outdatedSince) {
    const cause = model.isUnreachable ? bidi`${session.board} is unreachable.` : "Updating…";
    return [cause, ` Showing data from ${formatTime(model.outdatedSince)}.`];
  }
  return describeCutOff();
}

export function describeCutOff() {
  return isCutOff() && bidi`${session.board} is cut off, so other boards may have newer data.`;
}

/**
 * Escape closes the dialog. So does a tap outside it, unless it has a draft.
 * @param {DialogOptions} options
 * @returns {HTMLDialogElement}
 */
export function openDialog({ content, render, hasDraft = () => false }) {
  const title = el("h2", { class: "clamp", dir: "auto", tabindex: "-1", autofocus: true });
  const subtitle = mutedLine();
  const close = el("button", { class: "close", "aria-label": "Close" }, icon("close"));
  const notice = el("p", { class: "dialog-notice", role: "status" });
  const header = el("header", {}, el("div", {}, title, subtitle), close);

  /** @type {HTMLDialogElement} */
  const dialog = el("dialog", {}, el("div", { class: "inside" }, header, notice, content));
  close.addEventListener("click", () => dialog.close());
  dialog.addEventListener("close", removeClosed);
  dialog.addEventListener("click", ({ target }) => {
    if (target === dialog && !hasDraft()) dialog.close();
  });

  function update() {
    const heading = render();
    setAttr(dialog, "aria-label", heading.title);
    announce(title, heading.title);
    announce(subtitle, heading.subtitle);
    announce(notice, (!model.outdatedSince && heading.notice) || describeConnection());
  }

  update();
  document.body.append(dialog);
  dialog.showModal();
  dialogs.set(dialog, { update, hasDraft });

  // A busy browser delays the `close` event, and a closed dialog may have the same IDs as this one.
  removeClosed();
  return dialog;
}

function removeClosed() {
  for (const dialog of dialogs.keys()) {
    if (!dialog.open) {
      dialogs.delete(dialog);
      dialog.remove();
    }
  }

  // Nothing outside the top dialog can be tapped. In a form, Undo would seem to refer to the form.
  const views = [...dialogs.keys()].filter((dialog) => !dialog.querySelector("form"));
  const host = views.pop() ?? document.body;
  if (toast.parentNode !== host) host.append(toast);
  scheduleRender();
}

/** Returns the top dialog, or else the page's body. */
export function topLayer() {
  return [...dialogs.keys()].pop() ?? document.body;
}

export function renderDialogs() {
  for (const [dialog, { update }] of dialogs) {
    if (dialog.open) update();
  }
}

/** @param {{ keepsDrafts: boolean }} options */
export function closeDialogs({ keepsDrafts }) {
  for (const [dialog, { hasDraft }] of dialogs) {
    if (!keepsDrafts || !hasDraft()) dialog.close();
  }
}

export function dismissToast() {
  setContent(toast);
}

/**
 * Confirms an action. There is no timeout, because reading speeds differ.
 * @param {unknown} content
 * @param {() => Promise<unknown>} [undo]
 */
export function showToast(content, undo) {
  function onclick() {
    dismissToast();
    undo?.().catch((error) => showToast(["Not undone. ", errorText(error)]));
  }

  const undoButton = undo && el("button", { "data-acts": true, onclick }, "Undo");
  const attributes = { class: "close", "aria-label": "Close this message", onclick: dismissToast };
  const close = el("button", attributes, icon("close"));
  setContent(toast, el("p", {}, el("span", {}, content), undoButton, close));
}
