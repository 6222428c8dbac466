// The Services section: each service's health and address.

import { bidi, copyBlock, el, elementCache, errorText, isolate, mutedLine, nameList, sectionIntro, syncChildren } from "./dom.js";
import { byText, formatTimestamp, plural } from "./format.js";
import { listFilter } from "./search.js";
import { allServices, isInstanceUp, isOffline, isServiceUp, model } from "./state.js";

/** With more services than this, the search field appears. */
const SERVICES_UNFILTERED_MAX = 12;

/** An instance's address. It is a link only if the service has an HTTP health check. */
function serviceAddress({ place: address, isWeb }) {
  if (!address) return null;
  return isWeb ? el("a", { class: "address", href: `http:${"//"}${address}`, target: "_blank", rel: "noreferrer" }, address) : el("span", { class: "address" }, address);
}

/** Describes why an instance is down. */
function instanceProblem([board, { since, error }]) {
  if (isOffline(board)) return bidi`${board} is offline`;
  return [bidi`Down on ${board}`, since && ` since ${formatTimestamp(new Date(since))}`, bidi`: ${error || "the health check failed"}`];
}

function serviceRow(name, instances) {
  const up = instances.filter(isInstanceUp);
  const problems = instances.map((instance) => !isInstanceUp(instance) && el("p", { class: up.length ? "muted" : "error" }, instanceProblem(instance)));
  const tags = [...new Set(instances.flatMap(([, { tags }]) => tags))].map((tag) => el("bdi", { class: "pill" }, tag));
  const boards = up.length && mutedLine(bidi`Healthy on ${up.length > 4 ? plural(up.length, "board") : nameList(up.map(([board]) => board))}`);
  return el("li", { "data-state": up.length ? "good" : "down" }, el("div", { class: "grow" }, el("h3", {}, isolate(name), tags), boards, problems), serviceAddress((up[0] || instances[0])[1]));
}

function servicesIntro(count, down, message) {
  if (count) {
    const title = down.length ? bidi`${down.length > 3 ? plural(down.length, "service") : nameList(down)} ${down.length === 1 ? "is" : "are"} down` : `${plural(count, "service")} healthy`;
    return sectionIntro(title, "Boards, phones and laptops can find these services by name.");
  }
  if (message) return sectionIntro("No permission to view services", errorText({ message }));
  return sectionIntro("No services yet", "Register a program as a service, so that clients can find it by name. Run this on the program’s board:", copyBlock("solder service add web --port 8080 --check /health"));
}

export const servicesSection = {
  title: "Services",
  filter: listFilter("services", () => servicesSection.render()),

  open() {
    this.cached = elementCache();
    this.intro = el("div");
    this.list = el("ul", { class: "list" });
    return [this.intro, this.filter.element, this.list];
  },

  render() {
    const all = [...allServices()].map(([name, instances]) => [name, [...instances].sort(byText(([board]) => board))]);
    const summary = [all.length, all.filter(([, instances]) => !isServiceUp(instances)).map(([name]) => name), model.denied.services];
    syncChildren(this.intro, this.cached("intro", summary, () => servicesIntro(...summary)));
    const found = this.filter.apply(all, SERVICES_UNFILTERED_MAX, ([name, instances]) => [name, ...instances.flatMap(([board, { tags }]) => [board, ...tags])]);
    found.sort(byText(([name, instances]) => `${isServiceUp(instances) ? 1 : 0}${name}`));
    syncChildren(this.list, found.map(([name, instances]) => this.cached(`service ${name}`, [instances, instances.map(([board]) => isOffline(board))], () => serviceRow(name, instances))));
  },
};
