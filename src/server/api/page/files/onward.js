// The way on when the board of this page fails: the pages of other boards, with codes that were fetched while all was well.

import { get } from "./server.js";

/** Boards forget their codes after a day. */
const FETCHED_FOR_MS = 12 * 3600000;

export let pages = [];
let [fetchedAt, fetchedFor] = [0, ""];

/** Fetches new codes when they are old, and when other boards are on than before: a board forgets its codes at a restart. */
export async function prepare(boards) {
  const on = boards.filter(({ state }) => state !== "away").map(({ id }) => id).join();
  if (on === fetchedFor && Date.now() - fetchedAt < FETCHED_FOR_MS) return;
  [fetchedAt, fetchedFor] = [Date.now(), on];
  pages = (await get("onward").catch(() => ({ pages }))).pages;
}

/** The first page whose board answers now. A browser that does not trust its certificate cannot tell, and gets none. */
export async function find() {
  for (const page of pages) {
    const late = new Promise((_, reject) => setTimeout(reject, 3000));
    const asked = fetch(`${page.url.split("#")[0]}page/icon.svg`, { mode: "no-cors", cache: "no-store" });
    if (await Promise.race([asked, late]).then(() => true, () => false)) return page;
  }
  return null;
}
