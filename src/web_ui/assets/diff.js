// Compares two texts word by word, with Myers' algorithm ("An O(ND) Difference Algorithm", 1986).

/**
 * @typedef {object} Part Corresponding pieces of the two texts.
 * @property {boolean} isSame
 * @property {string} before
 * @property {string} after
 *
 * @typedef {object} Path One way to edit the start of the old text.
 * @property {number} removed
 * @property {number} added
 * @property {number} kept
 * @property {Path} [previous] The path without its last edit and the words kept after that.
 */

/** The time grows with the square of the edits. Texts that need more count as rewritten. */
const EDITS_MAX = 1000;

/** A line ending, a word or a number, or any other character. */
const WORD = /\r\n|[\p{L}\p{M}\p{N}_]+|./gsu;

/**
 * A text area turns every line ending into LF.
 * @param {string} text
 */
export function asShown(text) {
  return text.replace(/\r\n?/g, "\n");
}

/**
 * Returns the path with the fewest edits, or null if it has too many.
 * @param {string[]} before
 * @param {string[]} after
 */
function shortestPath(before, after) {
  /** @param {Path} path A new path, which this extends over the words that match. */
  function extend(path) {
    const { removed, added } = path;
    while (position(path) < before.length) {
      if (before[removed + path.kept] !== after[added + path.kept]) break;
      path.kept++;
    }
    return path;
  }

  // With `edits` edits, `paths[added]` is the furthest path that adds this many words.
  let paths = [extend({ removed: 0, added: 0, kept: 0 })];
  for (let edits = 1; edits <= EDITS_MAX; edits++) {
    const complete = paths.find(
      (path) => position(path) === before.length && path.added + path.kept === after.length,
    );
    if (complete) return complete;

    const shorter = paths;
    paths = Array.from({ length: edits + 1 }, (_, added) => {
      const [toRemove, toAdd] = [shorter[added], shorter[added - 1]];
      const previous = !toAdd || (toRemove && toRemove.kept >= toAdd.kept) ? toRemove : toAdd;
      return extend({ removed: edits - added, added, kept: previous.kept, previous });
    });
  }
  return null;
}

/** @param {Path} path */
function position({ removed, kept }) {
  return removed + kept;
}

/**
 * Splits two texts into parts that are the same, and parts that differ.
 * @param {string} before
 * @param {string} after
 * @param {(word: string) => string} [normalize] Words are the same if they have the same result.
 * @returns {Part[]}
 */
export function diff(before, after, normalize = (word) => word) {
  const [oldWords, newWords] = [before, after].map((text) => [...(text.match(WORD) ?? [])]);
  const steps = [];
  /** @type {Path | null | undefined} */
  let path = shortestPath(oldWords.map(normalize), newWords.map(normalize));
  if (!path) return [{ isSame: false, before, after }];
  for (; path; path = path.previous) steps.unshift(path);

  /** @type {Part[]} */
  const parts = [];
  let [oldIndex, newIndex] = [0, 0];

  /**
   * @param {boolean} isSame
   * @param {number} oldEnd
   * @param {number} newEnd
   */
  function advance(isSame, oldEnd, newEnd) {
    if (oldEnd === oldIndex && newEnd === newIndex) return;
    if (parts[parts.length - 1]?.isSame !== isSame) parts.push({ isSame, before: "", after: "" });

    const part = parts[parts.length - 1];
    part.before += oldWords.slice(oldIndex, oldEnd).join("");
    part.after += newWords.slice(newIndex, newEnd).join("");
    [oldIndex, newIndex] = [oldEnd, newEnd];
  }

  for (const { removed, added, kept, previous } of steps) {
    const keptBefore = previous?.kept ?? 0;
    advance(false, removed + keptBefore, added + keptBefore);
    advance(true, removed + kept, added + kept);
  }
  return parts;
}

/**
 * Applies an edit in a text area to the stored text. Untouched lines keep their endings, and new
 * lines get the ending of the first line.
 * @param {string} stored
 * @param {string} edited
 */
export function applyEdit(stored, edited) {
  const ending = stored.match(/\r\n?|\n/)?.[0] ?? "\n";
  const parts = diff(stored, edited, asShown);
  return parts
    .map(({ isSame, before, after }) => (isSame ? before : after.replaceAll("\n", ending)))
    .join("");
}
