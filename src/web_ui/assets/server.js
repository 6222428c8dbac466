// Requests to the board that serves this web UI, and its event stream.

/** The connection counts as lost after this time without an event. The board sends a keep-alive every 5 seconds. */
const IDLE_TIMEOUT_MS = 16000;
const RETRY_MS = 2000;

/** A command is not sent later than this after the tap. */
const COMMAND_TIMEOUT_MS = 3000;

/** How long the result of a command can take. A device can be a slow program. */
const RESULT_TIMEOUT_MS = 90000;

/** A command that has crossed another command is sent again within this time after the tap. */
const OVERTAKEN_RETRY_MS = 1000;

let eventSource = null;
let subscription = null;
let lastEventMs = 0;
let retryTimer = 0;

/**
 * The last `hello` event: the board's name, the CSRF token and this browser's permissions.
 * @type {{ board: string, token: string, limits: { readOnly?: boolean, writable?: string[] } }}
 */
export let session = { board: "", token: "", limits: {} };

/** The POST requests that change nothing. */
const READING_POSTS = ["login", "qr", "ticket", "v3/cluster/access/list"];

/** Returns a successful response. Throws an error with the HTTP `status`, or without one if the board is unreachable. */
async function sendRequest(path, options) {
  const response = await fetch(`/page/${path}`, options).catch(() => {
    // A browser does not report whether it has sent the request.
    const isChange = options?.method === "POST" && !READING_POSTS.includes(path);
    const warning = isChange ? " The change may still take effect." : "";
    throw new Error(`Cannot reach ${session.board || "the board"}. Check its power and your network connection.${warning}`);
  });
  if (response.ok) return response;
  let message = (await response.text()).trim();
  try {
    const error = JSON.parse(message);
    // Only the explanation says that a write may still take effect.
    const isUnconfirmed = response.headers.get("Solder-Error") === "unconfirmed";
    message = [error.message || message, isUnconfirmed && error.explanation].filter(Boolean).join(": ");
  } catch {
    // Only RPCs return errors as JSON. Other errors are plain text.
  }
  throw Object.assign(new Error(message), { status: response.status });
}

export const apiGet = (path, parameters = {}) => sendRequest(`${path}?${new URLSearchParams(parameters)}`).then((response) => response.json());

/** A path that starts with `v3/` calls an RPC with this browser's permissions. */
export function apiPost(path, body = {}, options = {}) {
  const headers = { "Content-Type": "application/json", "Solder-Token": session.token, ...options.headers };
  return sendRequest(path, { ...options, method: "POST", headers, body: JSON.stringify(body) }).then((response) => response.json());
}

/**
 * Sends a device command with a ticket, so that a delayed command cannot undo a later one.
 * @param {{ board: string, name: string, value: string, when?: string }} command
 * @returns {Promise<{ error?: string }>}
 */
export async function postCommand(command) {
  const tappedAtMs = Date.now();
  const send = (headers = {}) => apiPost("device", command, { headers, signal: AbortSignal.timeout(RESULT_TIMEOUT_MS) });
  let response;
  do {
    const { ticket } = JSON.parse(await apiAction("ticket", AbortSignal.timeout(COMMAND_TIMEOUT_MS)));
    // The timeout does not run while a phone sleeps.
    if (Date.now() - tappedAtMs > COMMAND_TIMEOUT_MS + OVERTAKEN_RETRY_MS) return { error: "The command was delayed, so it was not sent." };
    response = await send({ "Solder-Ticket": ticket });
    // A flood of other commands must not keep an output on.
    if (response.overtaken && command.value.startsWith("off") && Date.now() - tappedAtMs < OVERTAKEN_RETRY_MS) return send();
  } while (response.overtaken && Date.now() - tappedAtMs < OVERTAKEN_RETRY_MS);
  return response;
}

/** Posts to a route that takes no body, and responds with text. */
export const apiAction = (path, signal) => sendRequest(path, { method: "POST", headers: { "Solder-Token": session.token }, signal }).then((response) => response.text());

/** Keys can contain any bytes, so they are sent in hexadecimal. */
export const toHex = (text) => [...new TextEncoder().encode(text)].map((byte) => byte.toString(16).padStart(2, "0")).join("");

/** Whether this browser may write a key, given in hexadecimal. Only an access token lists its writable prefixes. */
export const canWrite = (key) => session.limits.writable?.some((prefix) => key.startsWith(prefix)) ?? true;

/** Whether this browser may write a key such as `label` of the device `id`. */
export const canWriteDevice = (id, part) => canWrite(toHex(`devices/${id}/${part}`));

export const fromHex = (hex) => new TextDecoder().decode(Uint8Array.from(hex.match(/../g) || [], (pair) => parseInt(pair, 16)));

/** Overwrites a key, or deletes it if `value` is null. Returns the previous value. */
export async function writeKey(name, value) {
  const key = toHex(name);
  const { revision = 0, value: previous = null } = await apiGet("key", { key });
  if (value !== null) await apiPost("change", { key, revision, value });
  else if (revision) await apiPost("delete", { key, revision });
  return previous;
}

/**
 * Opens the event stream, replacing the current stream if its parameters differ.
 * `listener(name, data)` receives the server's events, and also `disconnected` and `unauthorized`.
 */
export function subscribe(parameters, listener) {
  const query = String(new URLSearchParams(parameters));
  const isOpen = eventSource && subscription?.query === query;
  subscription = { query, listener };
  if (!isOpen) openStream();
}

export function unsubscribe() {
  subscription = null;
  closeStream();
}

/** Collects a list that arrives in several events. Returns null until the last, so that no partial list is rendered. */
function listAssembler() {
  let [all, items] = [false, []];
  return (data) => {
    if (!data.items) return data;
    all = all || data.all;
    items.push(...data.items);
    if (data.more) return null;
    const complete = { all, items };
    [all, items] = [false, []];
    return complete;
  };
}

function openStream() {
  closeStream();
  if (!subscription || document.hidden) return;
  const stream = new EventSource(`/page/events?${subscription.query}`);
  eventSource = stream;
  lastEventMs = Date.now();
  for (const name of ["hello", "boards", "devices", "services", "keys", "denied", "trouble", "troubles", "singletons", "alive"]) {
    const assemble = listAssembler();
    stream.addEventListener(name, (event) => {
      lastEventMs = Date.now();
      const data = assemble(JSON.parse(event.data));
      if (name === "hello") session = data;
      if (data) subscription.listener(name, data);
    });
  }
  stream.onerror = () => handleDisconnect(stream);
}

function closeStream() {
  clearTimeout(retryTimer);
  eventSource?.close();
  eventSource = null;
}

async function handleDisconnect(stream) {
  if (eventSource !== stream) return;
  closeStream();
  const { listener } = subscription;
  listener("disconnected", {});
  retryTimer = setTimeout(openStream, RETRY_MS);
  // EventSource does not expose the HTTP status, so find it out with an ordinary request.
  try {
    await apiGet("board");
  } catch (error) {
    if (error.status === 401) {
      unsubscribe();
      listener("unauthorized", error);
    } else if (error.status) listener("trouble", error);
  }
}

setInterval(() => {
  if (eventSource && Date.now() - lastEventMs > IDLE_TIMEOUT_MS) handleDisconnect(eventSource);
}, 2000);

// A background tab closes its stream, so that it causes no work on the board.
document.addEventListener("visibilitychange", openStream);
