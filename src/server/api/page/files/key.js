// One key: its value, lease and history. It is changed only if it is still as this page shows it.

import { draw, make, sentence, set, tellDone, there } from "./dom.js";
import { digits, get, hello, post } from "./server.js";
import { capital, when } from "./words.js";

const decoder = new TextDecoder();
export const textOf = (hex) => decoder.decode(Uint8Array.from(hex.match(/../g) || [], (pair) => parseInt(pair, 16)));

/** JSON with a line for each part; other texts as they are. */
function pretty(value) {
  try {
    const parsed = JSON.parse(value);
    const without = (text) => text.replace(/\s/g, "");
    // A long number may be another one after it was read.
    const isSame = without(JSON.stringify(parsed)) === without(value);
    return typeof parsed === "object" && parsed && isSame ? JSON.stringify(parsed, null, 2) : value;
  } catch {
    return value;
  }
}

/** Empty if the board did not see the change happen. */
const timeOf = ({ age }) => (age === null ? "" : when(new Date(Date.now() - age * 1000)));

const isNumber = (value) => value.trim() !== "" && Number.isFinite(Number(value));

/** The rows of a text in the field, without a bar to scroll for what fits on a screen. */
const rowsOf = (text) => String(Math.min(14, text.split("\n").length + 1));

/** `done` is called after a change. `deleted`: the revision that has deleted the key. */
export function keyView(id, { isNew = false, deleted = 0 }, done) {
  let shown = { revision: 0 };
  let given = "";
  let before = 0;
  const known = [];
  const name = make("input", { id: "name", autocomplete: "off", autocapitalize: "none", spellcheck: "false", value: isNew ? textOf(id) : "" });
  const value = make("textarea", { id: "value", rows: "4", spellcheck: "false", autocapitalize: "none" });
  const [about, message] = [make("p", { class: "about" }), make("p", { class: "error", role: "alert" })];
  const save = make("button", { class: "main", onclick: () => change(written(), `Saved ${isNew ? name.value : textOf(id)}`) }, "Save");
  const remove = make("button", { class: "danger", hidden: isNew, onclick: () => change(null, `Deleted ${textOf(id)}`) }, "Delete");
  const reload = make("button", { hidden: true, onclick: () => load() }, "Show the new value");
  const [versions, line] = [make("ol", { class: "versions" }), make("div")];
  const older = make("button", { hidden: true, onclick: () => history() }, "Older values");
  const past = make("section", { hidden: isNew }, line, make("h3", {}, "History"), versions, older);
  const tell = (text) => message.replaceChildren(...sentence(capital(text)));

  /** What was not touched stays as it was, also where it is shown with more lines. */
  const written = () => (value.value === given ? shown.value || "" : value.value);

  async function load() {
    try {
      shown = await get("key", { key: id });
    } catch (error) {
      return tell(error.message);
    }
    tell("");
    const isReadOnly = !shown.canEdit || Boolean(hello.limits.readOnly);
    given = shown.isGone ? "" : shown.canEdit ? pretty(shown.value) : shown.value;
    Object.assign(value, { value: given, readOnly: isReadOnly && !shown.isGone });
    set(value, "rows", rowsOf(given));
    save.hidden = isReadOnly && !shown.isGone;
    remove.hidden = Boolean(shown.isGone || hello.limits.readOnly);
    reload.hidden = true;
    const cut = !shown.canEdit && !shown.isGone && "only the beginning is shown, because it is long or no text";
    const facts = shown.isGone ? ["this key was deleted"] : [timeOf(shown) && `written ${timeOf(shown)}`, shown.size, `revision ${shown.revision}`, shown.version > 1 && `changed ${shown.version - 1} times`, cut, shown.lease];
    about.textContent = capital(there(facts).join(" · "));
    before = shown.isGone ? deleted : shown.revision;
    known.length = 0;
    if (!shown.isGone && shown.canEdit) known.push(shown.value);
    versions.replaceChildren();
    if (before) history();
  }

  /** Writes a value, or with null deletes the key. Each change can be taken back. */
  async function change(next, said) {
    tell("");
    const key = isNew ? digits(name.value) : id;
    const was = shown;
    try {
      const { revision } = await post(next === null ? "delete" : "change", { key, revision: was.revision || 0, value: next });
      const undo = async () => {
        const back = was.revision ? post("change", { key, revision: next === null ? 0 : revision, value: was.value }) : post("delete", { key, revision });
        await back.then(done, (refused) => tellDone(capital(refused.message)));
      };
      tellDone(said, (was.revision ? was.canEdit && !was.lease : true) ? undo : null);
      done(key);
      if (!isNew) load();
    } catch (error) {
      tell(error.message);
      reload.hidden = isNew || error.status !== 400;
    }
  }

  async function history() {
    try {
      const answer = await get("history", { key: id, before });
      before = answer.before;
      for (const version of answer.versions) {
        const restore = () => change(version.value, `Brought back ${textOf(id)}`);
        const back = version.canEdit && !hello.limits.readOnly && make("button", { "aria-label": `Bring back revision ${version.revision}`, onclick: restore }, "Bring back");
        versions.append(make("li", {}, make("span", { class: "about" }, timeOf(version) || `revision ${version.revision}`), make("code", {}, version.value), back));
        known.push(version.value);
      }
      older.hidden = Boolean(answer.end);
      if (answer.end) versions.append(make("li", { class: "end" }, answer.end));
      const numbers = known.filter(isNumber).map(Number).reverse();
      line.replaceChildren(...there([numbers.length > 2 && numbers.length === known.length && numberSteps(numbers)]));
    } catch (error) {
      tell(error.message);
    }
  }

  /** Another client has changed something below the prefix in view. */
  async function check() {
    if (isNew) return;
    const now = await get("key", { key: id }).catch(() => shown);
    if ((now.revision || 0) === (shown.revision || 0)) return;
    if (value.value === given) return load();
    tell("another client has changed this key meanwhile. Your text is still here, and saving it would be refused");
    reload.hidden = false;
  }

  const field = make("div", {}, make("label", { for: "value" }, "Value"), value, about);
  const element = make("div", { class: "details" }, ...there([isNew && make("div", {}, make("label", { for: "name" }, "Key"), name), field, message, make("p", { class: "buttons" }, save, reload, remove), past]));
  if (!isNew) load();
  return { element, check, id: isNew ? "" : id };
}

/** The values of a key that holds numbers, the newest at the right. Not all have a time, so they stand side by side. */
function numberSteps(numbers) {
  const [low, high] = [Math.min(...numbers), Math.max(...numbers)];
  const y = (value) => (40 - ((value - low) / (high - low || 1)) * 40).toFixed(1);
  const step = 240 / numbers.length;
  const path = numbers.map((value, index) => `${index ? "V" : "M0 "}${y(value)}H${((index + 1) * step).toFixed(1)}`);
  const label = `From ${low} to ${high}, now ${numbers[numbers.length - 1]}`;
  return draw("svg", { class: "spark steps-of", viewBox: "-2 -4 246 48", role: "img", "aria-label": label }, draw("path", { d: path.join("") }));
}
