// Failover to another board's web UI. The one-time login codes are fetched in advance, while this board is online.

import { scheduleRender } from "./render.js";
import { apiGet } from "./server.js";

/** Codes expire after a day. The request for new codes also renews the login cookie of a tab that stays open. */
const CODE_REFRESH_MS = 12 * 3600000;

/** The name and the login URL of each other board. */
export let failoverTargets = [];
let codesFetchedMs = 0;
let codesFetchedFor = "";
let loginCount = 0;

/** A code has the rights of the login that has fetched it, so the next login must not get it. */
export function forgetFailoverTargets() {
  [failoverTargets, codesFetchedMs] = [[], 0];
  loginCount++;
}

/** Fetches new codes if they are old or the set of online boards has changed. A board loses its codes when it restarts. */
export async function refreshFailoverTargets(boards) {
  const online = boards.filter(({ state }) => state !== "away").map(({ id }) => id).join();
  if (online === codesFetchedFor && Date.now() - codesFetchedMs < CODE_REFRESH_MS) return;
  [codesFetchedMs, codesFetchedFor] = [Date.now(), online];
  const login = loginCount;
  const { pages } = await apiGet("onward").catch(() => ({ pages: failoverTargets }));
  if (login === loginCount) failoverTargets = pages;
  scheduleRender();
}

/** Returns the first board that responds. The check fails if the browser does not trust the board's certificate. */
export async function findReachableTarget() {
  for (const target of failoverTargets) {
    const timeout = new Promise((_, reject) => setTimeout(reject, 3000));
    const probe = fetch(`${target.url.split("#")[0]}page/icon.svg`, { mode: "no-cors", cache: "no-store" });
    if (await Promise.race([probe, timeout]).then(() => true, () => false)) return target;
  }
  return null;
}
