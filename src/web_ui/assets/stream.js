// The event stream, which keeps the model current, and knows when the model is outdated.
//
// The model is current from the end of a stream's initial state. It becomes outdated when the
// stream fails or is silent, and when the tab is hidden.

import { renderNow, scheduleRender } from "./render.js";
import { apiGet, setSession } from "./server.js";
import { applyEvent, model } from "./state.js";

/** @typedef {(name: "hello" | "unreachable" | "unauthorized") => void} Listener */

/** The board sends an event at least every second. Wi-Fi often stalls for a second or two. */
const SILENCE_MS = 3000;

/** A silent stream usually recovers, and a new stream costs a busy board the whole state. */
const RECONNECT_SILENCE_MS = 15000;

const RETRY_MS = 1000;
const CHECK_INTERVAL_MS = 250;

const EVENT_NAMES = [
  "hello", "boards", "devices", "services", "keys", "tokens", "denied", "trouble", "troubles",
  "singletons", "alive",
];

/** @type {{ query: string, listener: Listener } | null} */
let subscription = null;

/** @type {Stream | null} */
let stream = null;
let retryTimer = 0;

/** When the model was last known to be current. */
let currentAtMs = Date.now();

/** One connection to `/page/events`. */
class Stream {
  /**
   * @param {string} query
   * @param {Listener} listener
   */
  constructor(query, listener) {
    this.listener = listener;
    this.heardAtMs = Date.now();
    this.hasInitialState = false;

    this.source = new EventSource(`/page/events?${query}`);
    this.source.onerror = () => this.fail();
    for (const name of EVENT_NAMES) {
      const assemble = listAssembler();
      this.source.addEventListener(name, (event) => {
        this.heardAtMs = Date.now();
        const data = assemble(JSON.parse(event.data));
        if (data) this.receive(name, data);
      });
    }
  }

  /**
   * @param {string} name
   * @param {any} data
   */
  receive(name, data) {
    if (name === "hello") return this.receiveHello(data);

    applyEvent(name, data);
    // `boards` is the last event of the initial state.
    if (name === "boards" && !this.hasInitialState) {
      this.hasInitialState = true;
      model.streamCount++;
    }
    if (this.hasInitialState && name !== "trouble") {
      currentAtMs = Date.now();
      Object.assign(model, { outdatedSince: null, isUnreachable: false, streamError: "" });
    }
    scheduleRender();
  }

  /** @param {object} hello */
  receiveHello(hello) {
    // The permissions have changed, and with them what the stream may show.
    if (this.hasInitialState) return openStream();

    setSession(hello);
    applyEvent("hello", hello);
    this.listener("hello");
  }

  checkSilence() {
    const silentMs = Date.now() - this.heardAtMs;
    if (silentMs > RECONNECT_SILENCE_MS) this.fail();
    else if (silentMs > SILENCE_MS && !model.isUnreachable) this.reportUnreachable();
    else if (Date.now() - currentAtMs > SILENCE_MS && !model.outdatedSince) markOutdated();
  }

  reportUnreachable() {
    model.isUnreachable = true;
    this.listener("unreachable");
    markOutdated();
  }

  async fail() {
    closeStream();
    retryTimer = setTimeout(openStream, RETRY_MS);
    markOutdated();

    // EventSource does not expose the HTTP status, so find it out with an ordinary request.
    const status = await apiGet("board").then(() => 200, (error) => error.status);
    if (!subscription || !model.outdatedSince) return;

    if (status === 401) this.listener("unauthorized");
    else if (status !== 200 || model.streamError) this.reportUnreachable();
  }
}

/**
 * Collects a list that arrives in several events. Returns null until the last, so that no partial
 * list is rendered.
 * @returns {(data: any) => unknown}
 */
function listAssembler() {
  /** @type {{ all: boolean, items: unknown[] }} */
  let list = { all: false, items: [] };
  return (data) => {
    if (!data.items) return data;

    list.all ||= data.all;
    list.items.push(...data.items);
    if (data.more) return null;

    const complete = list;
    list = { all: false, items: [] };
    return complete;
  };
}

function markOutdated() {
  model.outdatedSince ??= new Date(currentAtMs);
  renderNow();
}

function openStream() {
  closeStream();
  if (subscription && !document.hidden) {
    stream = new Stream(subscription.query, subscription.listener);
  }
}

function closeStream() {
  clearTimeout(retryTimer);
  stream?.source.close();
  stream = null;
}

/**
 * Follows these parts of the state. Does nothing if they are already followed.
 * @param {Record<string, string>} parameters
 * @param {Listener} listener
 */
export function subscribe(parameters, listener) {
  const query = String(new URLSearchParams(parameters));
  if (subscription?.query === query) return;

  subscription = { query, listener };
  openStream();
}

export function unsubscribe() {
  subscription = null;
  closeStream();
  model.outdatedSince ??= new Date(currentAtMs);
  model.isUnreachable = false;
}

setInterval(() => stream?.checkSilence(), CHECK_INTERVAL_MS);

// A background tab closes its stream, so that it causes no work on the board.
document.addEventListener("visibilitychange", () => {
  openStream();
  markOutdated();
});
