// Requests to the board that serves this web UI.

import { model } from "./state.js";

/** Longer than the board's own limit for a search or a write. */
const REQUEST_TIMEOUT_MS = 30000;

/**
 * The last `hello` event: the board's name, the CSRF token and this browser's permissions.
 * @type {{ board: string, token: string, limits: { access?: string, writableRanges: string[][] }, allowed: Record<string, boolean> }}
 */
export let session = { board: "", token: "", limits: { writableRanges: [] }, allowed: {} };

export function setSession(hello) {
  session = hello;
}

/** The POST requests that change nothing. */
const READING_POSTS = ["login", "qr", "ticket", "v3/cluster/access/list", "v3/cluster/invite/list"];

/** The user must not change anything on the basis of outdated data. */
export function requireCurrent() {
  if (model.outdatedSince) throw new Error("Nothing was sent, because this page is out of date. Try again once it has reconnected.");
}

/** Returns a successful response. Throws an error with the HTTP `status`, or without one if the board is unreachable. */
async function sendRequest(path, { wasCurrent, signal, timeoutMs = REQUEST_TIMEOUT_MS, ...options }) {
  const isChange = options.method === "POST" && !READING_POSTS.includes(path);
  if (isChange && !wasCurrent) requireCurrent();
  // Old tablets lack `AbortSignal.any`.
  const request = new AbortController();
  for (const cause of [signal, AbortSignal.timeout(timeoutMs)]) cause?.addEventListener("abort", () => request.abort());
  const response = await fetch(`/page/${path}`, { ...options, signal: request.signal }).catch(() => {
    // A browser does not report whether it has sent the request.
    const warning = isChange ? " The change may still take effect." : "";
    throw new Error(`Cannot reach ${session.board || "the board"}. Check its power and your network connection.${warning}`);
  });
  if (response.ok) return response;
  let message = (await response.text()).trim();
  try {
    // An RPC has etcd's message, and often an explanation for people.
    const error = JSON.parse(message);
    message = error.explanation || error.message || message;
  } catch {
    // Only RPCs return errors as JSON. Other errors are plain text.
  }
  throw Object.assign(new Error(message), { status: response.status });
}

/**
 * @param {string} path
 * @param {object} [parameters]
 * @param {AbortSignal} [signal]
 */
export const apiGet = (path, parameters = {}, signal) => sendRequest(`${path}?${new URLSearchParams(parameters)}`, { signal }).then((response) => response.json());

/** A path that starts with `v3/` calls an RPC with this browser's permissions. */
export function apiPost(path, body = {}, options = {}) {
  const headers = { "Content-Type": "application/json", "Solder-Token": session.token, ...options.headers };
  return sendRequest(path, { ...options, method: "POST", headers, body: JSON.stringify(body) }).then((response) => response.json());
}

/** Posts to a route that takes no body, and responds with text. */
export const apiAction = (path, timeoutMs) => sendRequest(path, { method: "POST", headers: { "Solder-Token": session.token }, timeoutMs }).then((response) => response.text());

/** Keys can contain any bytes, so they are sent in hexadecimal. */
export const toHex = (text) => [...new TextEncoder().encode(text)].map((byte) => byte.toString(16).padStart(2, "0")).join("");

/** Whether this browser may write a key, given in hexadecimal, which sorts like the key itself. A range without an end is open. */
export const canWrite = (key) => session.limits.writableRanges.some(([start, end]) => start <= key && (!end || key < end));

/** Returns the first key with this prefix that this browser may write, or null. */
export function firstWritable(prefix) {
  const starts = session.limits.writableRanges.map(([start]) => start).filter((start) => start.startsWith(prefix));
  return canWrite(prefix) ? prefix : (starts.sort()[0] ?? null);
}

/** Whether this browser may write a key such as `label` of the device `id`. */
export const canWriteDevice = (id, part) => canWrite(toHex(`devices/${id}/${part}`));

export const fromHex = (hex) => new TextDecoder().decode(Uint8Array.from(hex.match(/../g) || [], (pair) => parseInt(pair, 16)));

/**
 * Writes a key, or deletes it if `value` is null. Fails unless the key is still as `shown`, and so does `undo`.
 * @param {{ key: string, revision?: number, value?: string }} shown
 * @param {string | null} value
 * @returns {Promise<{ revision: number, undo: () => Promise<unknown> }>}
 */
export async function writeKey({ key, revision = 0, value: previous }, value) {
  const response = await apiPost(value === null ? "delete" : "change", { key, revision, value });
  // The stream reports changes only once a second.
  model.keyChanges++;
  const written = { key, revision: value === null ? 0 : response.revision, value };
  return { revision: written.revision, undo: () => writeKey(written, revision ? previous : null) };
}

/** Like `writeKey`, whatever the key's current value is. */
export const overwriteKey = async (name, value) => writeKey(await apiGet("key", { key: toHex(name) }), value);
