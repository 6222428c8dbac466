// DOM helpers and icons. Strings always become text nodes, so user text is never parsed as HTML.

import { capitalize } from "./format.js";
import { isPressed } from "./gestures.js";

/** Flattens nested lists and drops falsy items, so that callers can write `condition && element`. */
export const compact = (parts) => parts.flat(Infinity).filter(Boolean);

/** Creates an element. Attributes such as `onclick` become event listeners. */
export function el(name, attributes = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else setAttr(element, key, value);
  }
  element.append(...compact(children));
  return element;
}

/** Creates an SVG element. */
export function svgEl(name, attributes = {}, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

/** Sets an attribute if its value has changed. False, null and undefined remove the attribute. */
export function setAttr(element, key, value) {
  const text = value === true ? "" : value;
  if (value === false || value === null || value === undefined) element.removeAttribute(key);
  else if (element.getAttribute(key) !== String(text)) element.setAttribute(key, text);
}

export const setContent = (element, ...children) => element.replaceChildren(...compact(children));

export const plainText = (...children) => el("p", {}, children).textContent;

/** Updates a live region only if its text has changed, so that screen readers announce each message once. */
export function announce(element, content) {
  if (element.textContent !== plainText(content)) setContent(element, content);
}

/** Sets a parent's children without moving those that are already in place, so that they keep the focus. */
export function syncChildren(parent, ...children) {
  const elements = compact(children);
  const wanted = new Set(elements);
  for (const child of [...parent.children]) if (!wanted.has(child)) child.remove();
  elements.forEach((element, index) => {
    if (parent.children[index] !== element) parent.insertBefore(element, parent.children[index] || null);
  });
}

/** A cache of this size drops the elements that have left the page. */
const CACHED_MAX = 1000;

/**
 * Returns a function that caches elements by ID, and rebuilds an element only when its `inputs` change.
 * This preserves text selections. An element that the user is pressing or dragging is rebuilt afterwards.
 */
export function elementCache() {
  const cache = new Map();
  let sweepAt = CACHED_MAX;
  const sweep = () => {
    for (const [id, { element }] of cache) if (!element.isConnected) cache.delete(id);
    sweepAt = cache.size + CACHED_MAX;
  };
  return (id, inputs, build) => {
    const text = JSON.stringify(inputs);
    const cached = cache.get(id);
    if (cached && (cached.text === text || isPressed(cached.element))) return cached.element;
    const element = build();
    cache.set(id, { text, element });
    // New elements join the page only at the end of this render.
    if (cache.size === sweepAt) queueMicrotask(sweep);
    return element;
  };
}

/** Isolates user text, so that a right-to-left name has its own direction and cannot reorder the text around it. */
export const isolate = (value) => (value && typeof value === "string" ? el("bdi", {}, value) : value);

/** A template tag that returns a list of nodes, with each inserted string isolated. */
export const bidi = (texts, ...values) => texts.map((text, index) => [text, isolate(values[index])]);

export const joinNodes = (parts, separator) => parts.filter(Boolean).map((part, index) => [index && separator, part]);

/** `a, b and c`, with each name isolated. */
export const nameList = (names, last = " and ") => names.map((name, index) => [index && (index < names.length - 1 ? ", " : last), isolate(name)]);

const inlineCode = (text) => el("code", { dir: "ltr" }, text);

/** Renders text in which `commands` are enclosed in backticks. */
export const prose = (text, renderCode = copyableCode) => text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? renderCode(part) : part));

/** A message from the server. It may quote user input in backticks, so its code spans get no copy button. */
export const serverText = (text) => prose(text, inlineCode);

export function errorText({ message }) {
  // The prefixes and the Go term in etcd's messages are meant for programs.
  const text = message.replace(/^((etcdserver|mvcc|auth): )+/, "").replace(/^context deadline exceeded/, "the request timed out");
  const startsWithPath = /^\S*\//.test(text);
  return serverText(startsWithPath ? text : capitalize(text));
}

export const errorLine = (...children) => el("p", { class: "error", role: "alert" }, children);

export const showError = (element, error) => setContent(element, errorText(error));

/** A paragraph of secondary text. */
export const mutedLine = (...children) => el("p", { class: "muted" }, children);

export const statusLine = (...children) => el("p", { class: "muted", role: "status" }, children);

export const buttonRow = (...children) => el("p", { class: "buttons" }, children);

export const textInput = (attributes) => el("input", { dir: "auto", autocomplete: "off", autocapitalize: "none", spellcheck: "false", ...attributes });

export const labelled = (text, input) => [el("label", { for: input.id }, text), input];

/** A form that calls `submit`, and shows the error if `submit` throws one. */
export function submitForm(buttonText, submit, ...fields) {
  const message = errorLine();
  const onsubmit = (event) => {
    event.preventDefault();
    submit().catch((error) => {
      showError(message, error);
      message.scrollIntoView({ block: "center" });
    });
  };
  return el("form", { onsubmit }, fields, message, el("button", { class: "main" }, buttonText));
}

/** SVG paths on a 24 by 24 grid. */
const ICONS = {
  __proto__: null,
  lamp: "M9.5 18h5M10.5 21h3M12 3a6 6 0 0 0-3.5 10.9c.7.6 1 1.3 1 2.1h5c0-.8.3-1.5 1-2.1A6 6 0 0 0 12 3z",
  ceiling: "M12 3v5M4.5 15.5a7.5 7.5 0 0 1 15 0zM9.8 15.5a2.2 2.2 0 0 0 4.4 0",
  floor: "M8.5 4h7l2.5 7H6zM12 11v9M8.5 20h7",
  fan: "M12 10.5a1.5 1.5 0 1 0 0 3 1.5 1.5 0 0 0 0-3zM12 10.5C9.5 6 12 3.5 14.5 4.5S14 8 12 10.5zM13.5 12c4.5-2.5 7 0 6 2.5S16 14 13.5 12zM12 13.5c2.5 4.5 0 7-2.5 6S10 16 12 13.5zM10.5 12c-4.5 2.5-7 0-6-2.5S8 10 10.5 12z",
  blinds: "M4 4.5h16M6 8.5h12M6 12.5h12M6 16.5h12M12 16.5V20",
  pump: "M12 3.5c3.2 4 5.5 7 5.5 10.5a5.5 5.5 0 0 1-11 0c0-3.5 2.3-6.5 5.5-10.5zM9.5 14.5a2.5 2.5 0 0 0 2 2.3",
  heater: "M4.5 7h15v10h-15zM8.2 7v10M12 7v10M15.8 7v10M7 17v2.5M17 17v2.5",
  plug: "M9 3.5V8M15 3.5V8M6.5 8h11v3a5.5 5.5 0 0 1-11 0zM12 16.5v4",
  button: "M5 5h14v14H5zM12 9a3 3 0 1 0 0 6 3 3 0 0 0 0-6z",
  door: "M6.5 20.5v-17h11v17M4 20.5h16M14.5 12v.6",
  motion: "M12 5.2v.1M9 20l2.5-5.5-2-2.5L11 8l3 2.5 2.5.5M13 15l2 5M9.5 9.5 7.5 12",
  good: "M5 12.5l4.5 4.5L19 7.5",
  warning: "M12 4 21 19.5H3zM12 10v4.5M12 17v.1",
  error: "M7 7l10 10M17 7 7 17",
  next: "M9.5 6l6 6-6 6",
  close: "M6 6l12 12M18 6 6 18",
  phone: "M7.5 3h9v18h-9zM11 18h2",
  save: "M12 4v11M7.5 10.5 12 15l4.5-4.5M5 19.5h14",
  minus: "M5 12h14",
  plus: "M12 5v14M5 12h14",
  copy: "M9 9h11v11H9zM15 5V4H4v11h1",
  info: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18zM12 11v5M12 8v.1",
};

export const icon = (name) => svgEl("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, svgEl("path", { d: ICONS[name] || ICONS.lamp }));

/** The summary at the top of a section. */
export const sectionIntro = (title, text, ...more) => el("section", { class: "intro" }, el("div", {}, el("h2", {}, title), el("p", {}, text)), more);

/** Copies an element's text. Only secure contexts have a clipboard API, so this also selects the text as a fallback. */
function copyText(element) {
  getSelection().selectAllChildren(element);
  return navigator.clipboard?.writeText(element.textContent).then(() => true, () => false);
}

/** A command within a sentence. A tap copies it. */
export function copyableCode(text) {
  const code = inlineCode(text);
  const onclick = async () => (await copyText(code)) && button.lastChild.replaceWith(icon("good"));
  const button = el("button", { class: "command", title: "Copy", "aria-label": `Copy ${text}`, onclick }, code, icon("copy"));
  return button;
}

/** A block of text with a copy button. */
export function copyBlock(text) {
  const code = el("code", { dir: "auto" }, text);
  const button = el("button", { onclick: async () => setContent(button, (await copyText(code)) ? "Copied" : "Selected") }, "Copy");
  return el("div", { class: "copy" }, code, button);
}
