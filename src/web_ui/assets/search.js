// Search fields, and filtering of the lists that the browser has already loaded.

import { announce, bidi, el, statusLine, textInput } from "./dom.js";

/** Calls `onSearch` with the text after each change. */
export function searchField(name, onSearch) {
  const field = textInput({
    type: "search",
    placeholder: name,
    "aria-label": name,
    enterkeyhint: "search",
    oninput: () => onSearch(field.value),
    // Close the on-screen keyboard, which covers the results.
    onkeydown: (event) => event.key === "Enter" && matchMedia("(pointer: coarse)").matches && field.blur(),
  });
  return field;
}

/** Removes case and accents. */
const foldText = (text) => text.toLowerCase().normalize("NFKD").replace(/\p{M}/gu, "");

/** The filter for a list of `noun`, such as "devices". It keeps its text while another section is open. */
export function listFilter(noun, render) {
  const field = searchField(`Search ${noun}`, render);
  const status = statusLine();
  const element = el("div", { class: "filter", hidden: true }, field, status);
  return {
    element,
    isActive: () => Boolean(field.value.trim()),

    /** Returns the items whose texts contain all search terms. The field is hidden for up to `unfilteredMax` items. */
    apply(items, unfilteredMax, textsOf) {
      const query = field.value.trim();
      const terms = foldText(query).split(/\s+/);
      const found = items.filter((item) => !query || terms.every((term) => foldText(textsOf(item).join(" ")).includes(term)));
      element.hidden = items.length <= unfilteredMax && !query;
      announce(status, query && (found.length ? `${found.length} of ${items.length} ${noun}` : bidi`No ${noun} match “${query}”.`));
      return found;
    },
  };
}
