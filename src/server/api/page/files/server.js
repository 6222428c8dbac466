// The board that has served this page: requests, changes and the event stream.

/** Silence after which the connection counts as lost. The board sends something every 5 seconds. */
const SILENCE_MS = 16000;
const RETRY_MS = 2000;

let token = "";
let source = null;
let wanted = null;
let heard = 0;
let retry = 0;

/** What the board says of itself and of this browser's rights. */
export let hello = { board: "", limits: {} };

/** An answer that is no success. `status` 0: the board cannot be reached. */
export class Refused extends Error {
  constructor(status, text) {
    super(text);
    this.status = status;
  }
}

async function ask(path, options) {
  let response;
  try {
    response = await fetch(path, options);
  } catch {
    throw new Refused(0, `${hello.board || "The board"} cannot be reached: is it on, and is this device in its network?`);
  }
  if (response.ok) return response.json();
  const text = (await response.text()).trim();
  let why = text;
  try {
    // Calls of the API answer so.
    why = JSON.parse(text).message || text;
  } catch {
    // It is a sentence.
  }
  throw new Refused(response.status, why);
}

/** Reads something below /page/. */
export function get(path, parameters = {}) {
  return ask(`/page/${path}?${new URLSearchParams(parameters)}`);
}

/** Changes something. `v3/..` is any call of the API, with the rights of this browser. */
export function post(path, body) {
  const headers = { "Content-Type": "application/json", "Solder-Token": token };
  return ask(`/page/${path}`, { method: "POST", headers, body: JSON.stringify(body) });
}

const encoder = new TextEncoder();

/** Keys are any bytes, so they travel as hexadecimal digits. */
export const digits = (text) => [...encoder.encode(text)].map((byte) => byte.toString(16).padStart(2, "0")).join("");

/** Writes a key as it is now, or deletes it if `value` is null. Returns what it had. */
export async function write(key, value) {
  const { revision = 0, value: before = null } = await get("key", { key });
  if (value !== null) await post("change", { key, revision, value });
  else if (revision) await post("delete", { key, revision });
  return before;
}

/**
 * Opens the event stream for what is shown now, in place of the one before.
 * `on(name, data)` gets its events, and also `lost` and `refused`.
 */
export function listen(parameters, on) {
  const same = wanted && source && JSON.stringify(wanted.parameters) === JSON.stringify(parameters);
  wanted = { parameters, on };
  if (!same) connect();
}

/** Ends the event stream. */
export function stop() {
  wanted = null;
  close();
}

/** Joins the parts of a long list, and gives nothing before the last one: half a list would look as if boards were lost. */
function joiner() {
  let [all, items] = [false, []];
  return (data) => {
    if (!data.items) return data;
    all = all || data.all;
    items.push(...data.items);
    if (data.more) return null;
    const whole = { all, items };
    [all, items] = [false, []];
    return whole;
  };
}

function connect() {
  close();
  if (!wanted || document.hidden) return;
  const stream = new EventSource(`/page/events?${new URLSearchParams(wanted.parameters)}`);
  source = stream;
  heard = Date.now();
  const join = { devices: joiner(), services: joiner() };
  const names = ["hello", "boards", "devices", "services", "keys", "denied", "trouble", "troubles", "offline", "alive"];
  for (const name of names) {
    stream.addEventListener(name, (event) => {
      heard = Date.now();
      const read = JSON.parse(event.data);
      const data = join[name] ? join[name](read) : read;
      if (!data) return;
      if (name === "hello") {
        token = data.token;
        hello = data;
      }
      wanted.on(name, data);
    });
  }
  stream.onerror = () => lost(stream);
}

function close() {
  clearTimeout(retry);
  if (source) source.close();
  source = null;
}

async function lost(stream) {
  if (source !== stream) return;
  close();
  const { on } = wanted;
  on("lost", {});
  retry = setTimeout(connect, RETRY_MS);
  // An event stream does not say why it was refused.
  try {
    await get("board");
  } catch (error) {
    if (error.status === 401) {
      clearTimeout(retry);
      wanted = null;
      on("refused", { why: error.message });
    } else if (error.status) on("trouble", { why: error.message });
  }
}

setInterval(() => {
  if (source && Date.now() - heard > SILENCE_MS) lost(source);
}, 2000);

// A page in the background costs the board nothing.
document.addEventListener("visibilitychange", () => (document.hidden ? close() : connect()));
