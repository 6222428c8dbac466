// Search fields. What a page has already is searched here, without asking the board.

import { make, say } from "./dom.js";

/** A search field with its name. `find` gets each change of its text. */
export function searchField(name, find) {
  const field = make("input", {
    type: "search",
    placeholder: name,
    "aria-label": name,
    autocomplete: "off",
    autocapitalize: "none",
    spellcheck: "false",
    enterkeyhint: "search",
    oninput: () => find(field.value),
    // The keyboard of a phone covers what was found.
    onkeydown: (event) => event.key === "Enter" && matchMedia("(pointer: coarse)").matches && field.blur(),
  });
  return field;
}

/** Without letter case and accents. */
const plain = (text) => text.toLowerCase().normalize("NFKD").replace(/\p{M}/gu, "");

/** The search of a section that shows `things`. It keeps its text while other sections are shown. */
export function filter(things, draw) {
  const field = searchField(`Search ${things}`, draw);
  const count = make("p", { class: "about", role: "status" });
  const element = make("div", { class: "filter", hidden: true }, field, count);
  return {
    element,
    isUsed: () => Boolean(field.value.trim()),

    /** Does a text contain each word that is searched for, in any order? */
    matcher() {
      const words = plain(field.value).split(/\s+/).filter(Boolean);
      return (text) => !words.length || words.every((word) => plain(text).includes(word));
    },

    /** Says how many are shown. Few things need no search: then `total` is 0. */
    tell(found, total) {
      const wanted = field.value.trim();
      element.hidden = !total && !wanted;
      const none = `Nothing matches “${wanted}”. Clear the search to see all ${things}.`;
      say(count, !wanted ? "" : found ? `${found} of ${total} ${things}` : none);
    },
  };
}
