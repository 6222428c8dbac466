// The parts of the model that the event stream does not carry, such as keys and histories.
//
// A view calls `query` each time that it is drawn. The data is loaded again whenever its version
// changes, and after every interruption of the stream. It is dropped once no view asks for it.

import { errorText } from "./dom.js";
import { scheduleRender } from "./render.js";
import { model } from "./state.js";

/** Data counts as outdated once a change has waited this long for its reload. */
const OVERDUE_MS = 2000;

/** The pause after a load is this many times as long as the load, to spare a small board. */
const PAUSE_FACTOR = 3;
const PAUSE_MIN_MS = 250;
const PAUSE_MAX_MS = 10000;

const RETRY_MS = 2000;

/** The HTTP status for data that this browser may no longer see. */
const FORBIDDEN = 403;

/** @template T */
class Query {
  constructor() {
    /** @type {T | undefined} The result of the last successful load. */
    this.data = undefined;
    /** @type {Error | null} Set if the last load has failed. */
    this.error = null;
    this.isUsed = true;

    /** The version for which the last load has started. */
    this.version = "";
    /** Since when `data` may lack a change. Infinity if it lacks none. */
    this.behindSinceMs = Infinity;
    /** @type {AbortController | null} Set during a load and the pause after it. */
    this.running = null;
  }

  get isCurrent() {
    return !model.outdatedSince && !this.error && Date.now() - this.behindSinceMs < OVERDUE_MS;
  }

  /**
   * @param {string} version
   * @param {(signal: AbortSignal) => Promise<T>} load
   */
  update(version, load) {
    if (model.outdatedSince) {
      this.cancel();
      this.behindSinceMs = 0;
    } else if (version !== this.version) {
      this.behindSinceMs = Math.min(this.behindSinceMs, Date.now());
      if (!this.running) this.reload(version, load);
    }
  }

  /**
   * @param {string} version
   * @param {(signal: AbortSignal) => Promise<T>} load
   */
  async reload(version, load) {
    this.version = version;
    this.running = new AbortController();
    const { signal } = this.running;
    const startedAtMs = Date.now();

    const result = await load(signal).then(
      (data) => ({ data, error: null, behindSinceMs: Infinity }),
      (error) => ({ data: error.status === FORBIDDEN ? undefined : this.data, error, version: "" }),
    );
    if (signal.aborted) return;
    Object.assign(this, result);
    scheduleRender();

    const pauseMs = Math.max(PAUSE_FACTOR * (Date.now() - startedAtMs), PAUSE_MIN_MS);
    const waitMs = this.error ? RETRY_MS : Math.min(pauseMs, PAUSE_MAX_MS);
    await new Promise((resolve) => setTimeout(resolve, waitMs));
    if (!signal.aborted) this.running = null;
    scheduleRender();
  }

  /** Abandons the running load. The next `update` starts another without a pause. */
  cancel() {
    this.running?.abort();
    this.running = null;
    this.version = "";
  }

  /**
   * Says why the data is missing or cannot be trusted. Returns nothing if it is current.
   * @param {string} subject Such as `the history`.
   */
  describe(subject) {
    if (this.error) return [`Cannot load ${subject}. `, errorText(this.error)];
    if (this.data === undefined) return `Loading ${subject}…`;
    return !this.isCurrent && `Updating ${subject}. This may be out of date.`;
  }
}

/**
 * @template T
 * @param {string} id Names the data. Each ID has its own `load`.
 * @param {unknown} version Changes whenever the data may have changed.
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @returns {Query<T>}
 */
export function query(id, version, load) {
  const entry = model.queries.get(id) ?? new Query();
  model.queries.set(id, entry);

  entry.isUsed = true;
  entry.update(JSON.stringify([model.streamCount, version]), load);
  return entry;
}

/**
 * Returns a version for data whose changes the board does not announce.
 * @param {number} intervalMs
 */
export function every(intervalMs) {
  return Math.floor(Date.now() / intervalMs);
}

/** Call this after drawing the page. */
export function dropUnusedQueries() {
  for (const [id, entry] of model.queries) {
    if (!entry.isUsed) {
      entry.cancel();
      model.queries.delete(id);
    }
    entry.isUsed = false;
  }
}
