// Elements, pictures and windows. Every text of a user stays text: strings become text nodes, and nothing here reads markup.

/** Makes an element. Attributes that are false, null or undefined are left out; `onclick` and the like are listeners. */
export function make(name, attributes = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith("on")) element.addEventListener(key.slice(2), value);
    else set(element, key, value);
  }
  element.append(...there(children));
  return element;
}

/** Leaves out what is not there: nothing, false, an empty text, and a count of 0. */
export const there = (parts) => parts.flat().filter(Boolean);

/** The same for parts of a drawing. */
export function draw(name, attributes = {}, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

/** Sets or removes an attribute, if that changes anything. */
export function set(element, key, value) {
  const text = value === true ? "" : value;
  if (value === false || value === null || value === undefined) element.removeAttribute(key);
  else if (element.getAttribute(key) !== String(text)) element.setAttribute(key, text);
}

/** Changes a text only if it differs, so that screen readers say each news once. */
export function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Gives a parent exactly these children. Those that stay are not touched, so that they keep the focus. */
export function arrange(parent, elements) {
  const wanted = new Set(elements);
  for (const child of [...parent.children]) if (!wanted.has(child)) child.remove();
  elements.forEach((element, index) => {
    if (parent.children[index] !== element) parent.insertBefore(element, parent.children[index] || null);
  });
}

/** Keeps elements by their ids while they say the same: their texts can be selected, and a finger on them is not disturbed. */
export function keeper() {
  const kept = new Map();
  return (id, said, build) => {
    const text = JSON.stringify(said);
    const before = kept.get(id);
    if (before && (before.text === text || before.element.querySelector("[data-held]"))) return before.element;
    const element = build();
    kept.set(id, { text, element });
    return element;
  };
}

const order = new Intl.Collator(undefined, { numeric: true });

/** Sorts by a text, with numbers in it as numbers: GPIO9 comes before GPIO10. */
export function byText(text) {
  return (one, other) => order.compare(text(one), text(other));
}

/** A sentence in which `commands` between backquotes are set as such. */
export function sentence(text) {
  return text.split("`").map((part, index) => (index % 2 ? make("code", {}, part) : part));
}

/** Paths for a field of 24 by 24. */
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
  warn: "M12 4 21 19.5H3zM12 10v4.5M12 17v.1",
  bad: "M7 7l10 10M17 7 7 17",
  next: "M9.5 6l6 6-6 6",
  close: "M6 6l12 12M18 6 6 18",
  phone: "M7.5 3h9v18h-9zM11 18h2",
  save: "M12 4v11M7.5 10.5 12 15l4.5-4.5M5 19.5h14",
  plus: "M12 5v14M5 12h14",
};

export function icon(name) {
  const path = ICONS[name] || ICONS.lamp;
  return draw("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, draw("path", { d: path }));
}

/** Opens a window: from below on a phone, in the middle elsewhere. Escape and a tap beside it close it. */
export function openWindow(title, about, ...children) {
  const close = make("button", { class: "plain close", "aria-label": "Close", onclick: () => window.close() }, icon("close"));
  const head = make("div", {}, make("h2", { tabindex: "-1", autofocus: true }, title), about && make("p", { class: "about" }, about));
  const window = make("dialog", {
    "aria-label": title,
    onclose: () => window.remove(),
    onclick: (event) => event.target === window && window.close(),
  });
  window.append(make("div", { class: "inside" }, make("header", {}, head, close), ...children));
  document.body.append(window);
  window.showModal();
  return window;
}

/** Says what was done, with a way back. It stays until it is closed or replaced, because nobody reads at a fixed speed. */
export function tellDone(text, undo) {
  const done = document.getElementById("done");
  const end = () => done.replaceChildren();
  const back = () => {
    end();
    undo();
  };
  const close = make("button", { class: "close", "aria-label": "Close this message", onclick: end }, icon("close"));
  done.replaceChildren(make("p", {}, make("span", {}, text), undo && make("button", { onclick: back }, "Undo"), close));
}

/** What a section shows first: its news, and what to do. */
export function lead(title, text, ...more) {
  return make("section", { class: "lead" }, make("div", {}, make("h2", {}, title), text && make("p", {}, ...sentence(text))), ...more);
}

/** A line to copy. Browsers let pages write to the clipboard only by https or on the same machine, so it can be selected by a tap, too. */
export function copied(text) {
  const code = make("pre", {}, text);
  const copy = async () => {
    getSelection().selectAllChildren(code);
    const isCopied = await navigator.clipboard?.writeText(text).then(() => true, () => false);
    button.textContent = isCopied ? "Copied" : "Selected";
  };
  const button = make("button", { onclick: copy }, "Copy");
  return make("div", { class: "copy" }, code, button);
}
