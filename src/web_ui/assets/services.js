// The Services section: each service's instances, with their addresses, tags and health.

import { singletonView } from "./conditions.js";
import { openDialog, showToast } from "./dialogs.js";
import { announce, bidi, buttonRow, copyableCode, copyBlock, el, elementCache, errorText, icon, isolate, mutedLine, nameList, sectionIntro, statusLine, syncChildren } from "./dom.js";
import { byText, formatTimestamp, parseTime, plural } from "./format.js";
import { every, query } from "./queries.js";
import { listFilter } from "./search.js";
import { apiAction, apiGet, canWrite, session, toHex } from "./server.js";
import { allServices, downServiceNames, isCutOff, isDown, lastKnown, model } from "./state.js";

/** With more services than this, the search field appears. */
const SERVICES_UNFILTERED_MAX = 1;

/** Only the instance's board has the output of its checks. */
const CHECKS_POLL_MS = 1000;

const CHECK_TITLES = { __proto__: null, http: "HTTP check", tcp: "TCP check", dns: "DNS check", unit: "systemd unit", heartbeat: "Heartbeat", program: "Program" };

/** An instance's address. It is a link only if the service has an HTTP health check. */
function serviceAddress({ place: address, isWeb }) {
  if (!address) return null;
  return isWeb ? el("a", { class: "address", href: `http:${"//"}${address}`, target: "_blank", rel: "noreferrer" }, address) : el("span", { class: "address" }, address);
}

/** Says where an instance runs, and why clients do not get it. */
function describeInstance(instance) {
  const { board, drained, singleton, since, error, state } = instance;
  if (state === "drained") return [bidi`Drained on ${board}`, drained && bidi`: ${drained}`];
  if (singleton && !model.cluster.hasLeader) return bidi`Singleton, last held by ${board}`;
  if (state === "healthy") return singleton ? bidi`Singleton, held by ${board}` : bidi`Healthy on ${board}`;
  if (state === "offline") return bidi`${board} is offline`;
  const downAt = parseTime(since);
  return [bidi`Down on ${board}`, downAt && ` since ${formatTimestamp(downAt)}`, bidi`: ${error || "the health check failed"}`];
}

/** A board that is cut off knows only which instances respond to its own probes. */
const instanceStatus = (instance) => lastKnown(describeInstance(instance), isCutOff() && !instance.responds);

const propertyList = (entries) => el("dl", { class: "properties" }, entries.map(([name, value]) => el("div", {}, el("dt", {}, isolate(name)), el("dd", {}, isolate(value)))));

function checkList(checks) {
  const running = checks.filter(({ kind }) => kind !== "off");
  if (!running.length) return mutedLine("Solder does not check this instance.");
  return propertyList(running.map(({ kind, name, status, output }) => [[CHECK_TITLES[kind] || kind, name && bidi`: ${name}`], [status, output && bidi`: ${output}`]]));
}

/** The metadata is not in the list, because it may contain passwords. */
function openInstanceDialog({ name, service, board, id }) {
  const [cached, status, checks, metadata] = [elementCache(), statusLine(), el("div"), el("div")];
  const content = el("div", { class: "details instance" }, el("section", {}, el("h3", {}, "Checks"), status, checks), el("section", {}, el("h3", {}, "Metadata"), metadata));
  const title = id === service ? name : id;
  const render = () => {
    const instance = model.services.get(service)?.get(`${board}/${id}`);
    content.hidden = !instance;
    if (!instance) return { title, notice: model.denied.services ? errorText({ message: model.denied.services }) : "This instance is no longer registered." };
    const result = instance.state !== "offline" && query(`checks ${service}/${board}/${id}`, every(CHECKS_POLL_MS), (signal) => apiGet("checks", { service, board, id }, signal));
    announce(status, result ? result.describe("the checks") : "Unknown");
    syncChildren(checks, result.isCurrent && result.data && cached("checks", result.data, () => checkList(result.data.checks)));
    const entries = Object.entries(instance.meta ?? {});
    syncChildren(metadata, cached("metadata", entries, () => (entries.length ? propertyList(entries) : mutedLine("None"))));
    return { title, subtitle: instanceStatus(instance) };
  };
  openDialog({ content, render });
}

/** The response says if the instance stays drained because its whole board is. */
async function sendDrain({ service, board, id }, action) {
  try {
    const response = await apiAction(`services/${encodeURIComponent(service)}/${action}?${new URLSearchParams({ board, id })}`);
    showToast(errorText({ message: response.trim().replaceAll("\n", "; ") }));
  } catch (error) {
    showToast(errorText(error));
  }
}

function instanceButtons(instance) {
  const { service, board, id, singleton, state } = instance;
  const button = (role, text, onclick) => el("button", { "data-id": `${role} ${service}/${board}/${id}`, "aria-label": `${text}: ${id} on ${board}`, "data-acts": role === "drain", onclick }, text);
  // A drained singleton leaves its board, so no row would be left to undrain it.
  const canDrain = canWrite(toHex(`services/${service}/${board}`)) && (!singleton || state === "drained");
  const action = state === "drained" ? "Undrain" : "Drain";
  return buttonRow(button("details", "Details", () => openInstanceDialog(instance)), canDrain && button("drain", action, () => sendDrain(instance, action.toLowerCase())));
}

function instanceRow(instance) {
  const { service, id, singleton, tags, state } = instance;
  const title = id !== service && !singleton && el("p", {}, isolate(id));
  const health = el("p", { class: isDown(instance) ? "error" : "muted" }, icon(isDown(instance) ? "error" : state === "healthy" ? "good" : "info"), instanceStatus(instance));
  const pills = tags.length && mutedLine(tags.map((tag) => el("bdi", { class: "pill" }, tag)));
  return el("li", { "data-health": state }, el("div", { class: "grow" }, title, health, pills), serviceAddress(instance), instanceButtons(instance));
}

function serviceRow({ name, state, instances }) {
  const rows = [...instances].sort(byText(({ board, id }) => `${board} ${id}`)).map(instanceRow);
  const names = [...new Set(instances.flatMap(({ names }) => names))].map(copyableCode);
  const header = el("div", { class: "names" }, el("h3", {}, isolate(name)), names);
  return el("li", { "data-state": state }, el("div", { class: "grow" }, header, el("ul", { class: "instances" }, rows)));
}

function servicesTitle(count, down, drained, degraded) {
  if (down.length) return bidi`${down.length > 3 ? plural(down.length, "service") : nameList(down)} ${down.length === 1 ? "is" : "are"} down`;
  if (degraded.length) return bidi`${degraded.length > 3 ? plural(degraded.length, "service") : nameList(degraded)} ${degraded.length === 1 ? "has" : "have"} fewer healthy instances`;
  const healthy = `${plural(count - drained, "service")} healthy`;
  return drained ? `${healthy}, ${drained} drained` : healthy;
}

function servicesIntro(count, down, drained, degraded, message) {
  if (message) return sectionIntro("Cannot show services", errorText({ message }));
  if (count || down.length) return sectionIntro(lastKnown(servicesTitle(count, down, drained, degraded), isCutOff()), "A .local name works on the local network. A .solder.internal name needs a resolver that forwards it to Solder.");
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
    const all = allServices();
    const drained = all.filter(({ state }) => state === "drained").length;
    const degraded = all.filter(({ state, instances }) => state === "healthy" && instances.some(isDown)).map(({ name }) => name);
    const summary = [all.length, downServiceNames(), drained, degraded, model.denied.services];
    const singletons = model.downSingletons.map((condition) => this.cached(`singleton ${condition.subject}`, condition, () => singletonView(condition)));
    syncChildren(this.intro, this.cached("intro", [summary, model.outdatedSince, isCutOff()], () => servicesIntro(...summary)), singletons);

    const found = this.filter.apply(all, SERVICES_UNFILTERED_MAX, ({ name, instances }) => [name, ...instances.flatMap((it) => [it.board, it.id, it.place, isDown(it) ? "down" : it.state, ...it.names, ...it.tags])]);
    found.sort(byText(({ key, state }) => `${state === "down" ? 0 : 1}${key}`));
    const rows = found.map((service) => {
      const inputs = [service, model.cluster.hasLeader, isCutOff(), model.outdatedSince, session.limits, new Date().toDateString()];
      return this.cached(`service ${service.key}`, inputs, () => serviceRow(service));
    });
    syncChildren(this.list, rows);
  },
};
