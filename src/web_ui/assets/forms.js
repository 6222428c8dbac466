// Form fields, and a dialog that holds one form.

import { el, openDialog, submitForm } from "./dom.js";

/**
 * @param {string} id
 * @param {[value: string, text: string][]} options The first option is selected.
 * @returns {HTMLSelectElement}
 */
export function selectInput(id, options) {
  const elements = options.map(([value, text]) => el("option", { value }, text));
  return el("select", { id }, elements);
}

/**
 * Opens a form in a dialog. The dialog closes if `submit` succeeds, and shows its error if not.
 * @param {object} form
 * @param {string} form.title
 * @param {unknown} form.subtitle
 * @param {unknown[]} [form.fields]
 * @param {string} form.action The text of the button.
 * @param {() => Promise<boolean | void>} form.submit Returns false to leave the dialog open.
 * @returns {Promise<boolean>} Whether the form was submitted, once the dialog has closed.
 */
export function openForm({ title, subtitle, fields = [], action, submit }) {
  let isSubmitting = false;
  let isSubmitted = false;

  // A double tap must not send the request twice.
  async function submitOnce() {
    if (isSubmitting) return;

    isSubmitting = true;
    try {
      isSubmitted = (await submit()) !== false;
    } finally {
      isSubmitting = false;
    }
    if (isSubmitted) dialog.close();
  }

  const dialog = openDialog(title, subtitle, submitForm(action, submitOnce, fields));
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(isSubmitted));
  });
}
