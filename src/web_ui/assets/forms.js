// Form fields, and a dialog that holds one form.

import { openDialog } from "./dialogs.js";
import { el, submitForm, textInput } from "./dom.js";

/** @import { Heading } from "./dialogs.js" */

/** @typedef {[value: string, text: string]} Choice */

/**
 * @template T
 * @typedef {{ element: HTMLElement, read: () => T }} Editor A part of a form, and its entries.
 */

let fieldCount = 0;

const newFieldId = () => `field-${++fieldCount}`;

/**
 * A button that does not submit its form.
 * @param {unknown} content
 * @param {() => unknown} onclick
 * @returns {HTMLButtonElement}
 */
export function button(content, onclick) {
  return el("button", { type: "button", onclick }, content);
}

/**
 * A button that changes something. `main.js` disables it while the model is outdated, and while
 * the cluster has no leader.
 * @param {unknown} content
 * @param {() => unknown} onclick
 * @param {string} [className]
 * @returns {HTMLButtonElement}
 */
export function actionButton(content, onclick, className) {
  return el("button", { type: "button", class: className, "data-acts": true, onclick }, content);
}

/**
 * @param {string} id
 * @param {Choice[]} options The first option is selected.
 * @returns {HTMLSelectElement}
 */
export function selectInput(id, options) {
  const elements = options.map(([value, text]) => el("option", { value }, text));
  return el("select", { id }, elements);
}

/**
 * @param {string} text
 * @param {HTMLInputElement | HTMLSelectElement} input
 */
function labelledField(text, input) {
  const label = el("label", { for: input.id }, text);
  const element = el("div", { class: "field" }, label, input);

  /** @param {boolean} isShown */
  function show(isShown) {
    element.hidden = !isShown;
    // Otherwise a hidden field that is required would block the form.
    input.disabled = !isShown;
  }

  return { element, label, input, show, read: () => input.value.trim() };
}

/**
 * @param {string} label
 * @param {string} value
 * @param {object} [attributes]
 * @param {string[]} [suggestions]
 */
export function textField(label, value, attributes, suggestions) {
  const options = suggestions?.map((text) => el("option", { value: text }));
  const list = options && el("datalist", { id: newFieldId() }, options);
  const input = textInput({ id: newFieldId(), value, list: list?.id, ...attributes });

  const field = labelledField(label, input);
  if (list) field.element.append(list);
  return field;
}

/**
 * @param {string} label
 * @param {string} value It stays selected even if it is no choice, such as a removed device.
 * @param {Choice[]} choices
 */
export function selectField(label, value, choices) {
  const isOffered = choices.some(([choice]) => choice === value);
  const select = selectInput(newFieldId(), isOffered ? choices : [...choices, [value, value]]);
  select.value = value;
  return labelledField(label, select);
}

/**
 * Puts fields side by side, if they fit.
 * @param {{ element: HTMLElement }[]} fields
 * @returns {HTMLElement}
 */
export function fieldRow(...fields) {
  return el("div", { class: "field-row" }, fields.map(({ element }) => element));
}

/**
 * Opens a form in a dialog. The dialog closes if `submit` succeeds, and shows its error if not.
 * @param {object} form
 * @param {() => Heading} form.heading It is called after each change of the model.
 * @param {unknown[]} [form.fields]
 * @param {string} form.action The text of the button.
 * @param {() => Promise<void>} form.submit
 * @param {boolean} [form.isCommand] It sends a command to a device, which needs no leader.
 */
export function openForm({ heading, fields = [], action, submit, isCommand = false }) {
  let isSubmitting = false;
  let hasDraft = false;

  // A double tap must not send the request twice.
  async function submitOnce() {
    if (isSubmitting) return;

    isSubmitting = true;
    try {
      await submit();
    } finally {
      isSubmitting = false;
    }
    dialog.close();
  }

  const form = submitForm(action, submitOnce, fields);
  form.lastChild.dataset.acts = isCommand ? "command" : "";
  form.addEventListener("input", () => {
    hasDraft = true;
  });
  const dialog = openDialog({ content: form, render: heading, hasDraft: () => hasDraft });
}
