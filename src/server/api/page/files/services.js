// Services: what answers, where, and what is wrong with the others.

import { arrange, byText, keeper, lead, make, there } from "./dom.js";
import { allServices, house, isAway, isUp } from "./house.js";
import { filter } from "./search.js";
import { capital, inWords, list, when } from "./words.js";

/** More services than this have a search. */
const SERVICES_OPEN_MAX = 12;

/** Where it answers. Only a service that is checked by a page of its own is one for browsers. */
function placeOf({ place, isWeb }) {
  if (!place) return null;
  const address = `http:${"//"}${place}`;
  return isWeb ? make("a", { class: "place", href: address, target: "_blank", rel: "noreferrer" }, place) : make("span", { class: "place" }, place);
}

/** What one board says of the service. */
function line([board, instance]) {
  const since = instance.since && ` since ${when(new Date(instance.since))}`;
  if (isAway(board)) return `${capital(board)} is off`;
  return instance.healthy ? "" : `Down on ${board}${since || ""}: ${instance.error || "its check fails"}`;
}

function serviceRow(name, instances) {
  const good = instances.filter(([board, { healthy }]) => healthy && !isAway(board));
  const troubles = there(instances.map(line)).map((text) => make("p", { class: good.length ? "about" : "error" }, text));
  const tags = [...new Set(instances.flatMap(([, { tags }]) => tags))].map((tag) => make("span", { class: "pill" }, tag));
  const runs = good.length > 0 && make("p", { class: "about" }, `Runs on ${good.length > 4 ? `${good.length} boards` : list(good.map(([board]) => board))}`);
  const places = there((good.length ? good : instances).slice(0, 1).map(([, instance]) => placeOf(instance)));
  return make("li", { "data-state": good.length ? "good" : "away" }, make("div", { class: "who" }, make("h3", {}, name, ...tags), runs, ...troubles), ...places);
}

function serviceNews(all) {
  const down = all.filter(([, instances]) => !isUp(instances)).map(([name]) => name);
  if (down.length) return `${capital(down.length > 3 ? `${inWords(down.length)} services` : list(down))} ${down.length === 1 ? "does" : "do"} not answer`;
  return all.length === 1 ? `${capital(all[0][0])} answers` : `All ${inWords(all.length)} services answer`;
}

export const services = {
  title: "Services",
  filter: filter("services", () => services.draw()),

  open() {
    this.keep = keeper();
    [this.lead, this.list] = [make("div"), make("ul", { class: "lines" })];
    return [this.lead, this.filter.element, this.list];
  },

  draw() {
    const all = [...allServices()].map(([name, instances]) => [name, [...instances].sort(byText(([board]) => board))]);
    const why = house.denied.services;
    const matches = this.filter.matcher();
    const found = all.filter(([name, instances]) => matches([name, ...instances.flatMap(([board, { tags }]) => [board, ...tags])].join(" ")));
    this.filter.tell(found.length, all.length > SERVICES_OPEN_MAX ? all.length : 0);
    const news = all.length ? serviceNews(all) : why || "none";
    const first = () => lead("No program has a name yet", "A program on one board can be found by its name from everywhere in the house. Run this on the board that has it:", make("pre", {}, "solder service add web --port 8080 --check /health"));
    const top = () => (all.length ? lead(news, "Programs that every board, phone and laptop finds by name.") : why ? lead("No services for this access", why) : first());
    arrange(this.lead, [this.keep("lead", news, top)]);
    const sorted = found.sort(byText(([name, instances]) => `${isUp(instances) ? 1 : 0}${name}`));
    const said = (instances) => [instances, instances.map(([board]) => isAway(board))];
    arrange(this.list, sorted.map(([name, instances]) => this.keep(name, said(instances), () => serviceRow(name, instances))));
  },
};
