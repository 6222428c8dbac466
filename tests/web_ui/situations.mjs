// Makes each situation of a house for real, with three boards, and takes pictures of the page in Chromium and Firefox: as phone, wall and
// desktop, light and dark. Each view is checked for contrast, names, sizes of controls and overflow. Then it measures the page.
//
//   npm install --prefix /tmp/tools puppeteer-core axe-core
//   sudo NODE_PATH=/tmp/tools/node_modules unshare --net --mount node tests/web_ui/situations.mjs target/release/solder /tmp/pictures

import assert from "node:assert/strict";
import { execFileSync, execSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const require = createRequire(import.meta.url);
const [puppeteer, axe] = [require("puppeteer-core"), require("axe-core")];
const [solder, pictures] = process.argv.slice(2);
const work = fs.mkdtempSync("/tmp/situations-");
const BOARDS = { kitchen: "10.9.0.1", hall: "10.9.0.2", shed: "10.9.0.3" };
const SCREENS = { phone: [390, 844], wall: [1180, 820], desktop: [1440, 900] };
const [running, views, faults] = [{}, [], new Set()];

const shell = (line) => execSync(line, { encoding: "utf8" }).trim();
const run = (...words) => execFileSync("ip", ["netns", "exec", "kitchen", solder, ...words], { encoding: "utf8", stdio: "pipe" });

async function until(what, holds) {
  for (let tries = 0; tries < 300; tries++) {
    if (await Promise.resolve().then(holds).catch(() => false)) return;
    await sleep(200);
  }
  throw new Error(`never: ${what}`);
}

const output = (name, line) => `[devices.${name}]\nline = "${line}"\ndirection = "output"\n`;
const sensor = `[devices.temperature]\nsensor = "${work}/degrees"\nunit = "°C"\n`;
const DEVICES = {
  kitchen: `${output("ceiling", "GPIO17")}${sensor}[devices.worktop]\npwm = "pwmchip0:0"\n[devices.blinds]\ncommand = "/bin/sh ${work}/blinds"\n`,
  hall: `${output("lamp", "GPIO17")}[devices.motion]\nline = "GPIO27"\n`,
  shed: `${output("pump", "GPIO17")}${sensor}`,
};

function start(name, ...flags) {
  const log = fs.openSync(`${work}/${name}.log`, "a");
  running[name] = spawn("ip", ["netns", "exec", name, solder, "serve", `--name=${name}`, `--data-dir=${work}/${name}`, "--no-mdns", ...flags], { stdio: ["ignore", log, log] });
}

function startWithDevices(name, ...flags) {
  fs.writeFileSync(`${work}/${name}.toml`, DEVICES[name]);
  start(name, "--gpio=simulated", `--config-file=${work}/${name}.toml`, ...flags);
}

async function kill(name) {
  running[name].kill("SIGKILL");
  await once(running[name], "exit");
}

async function launch(browser, theme) {
  const quiet = ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--disable-component-update", "--ignore-certificate-errors"];
  const options = {
    chromium: { executablePath: shell("command -v chromium"), args: [...quiet, ...(process.getuid() ? [] : ["--no-sandbox"])] },
    firefox: { browser, executablePath: shell("command -v firefox-esr firefox"), extraPrefsFirefox: { "layout.css.prefers-color-scheme.content-override": theme === "dark" ? 0 : 1 } },
  };
  const page = await (await puppeteer.launch({ acceptInsecureCerts: true, timeout: 120000, ...options[browser] })).newPage();
  const session = browser === "chromium" && (await page.createCDPSession());
  if (session) await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: theme }]);
  // Firefox reports a lost event stream as an error, too.
  page.on("pageerror", ({ message }) => message.includes("/page/events") || faults.add(`${browser}: ${message}`));
  views.push({ name: `${browser}-${theme}`, page, session });
}

const shows = (page, text) => until(`the page shows "${text}"`, async () => (await page.evaluate("document.body.innerText")).includes(text));

/** Runs in the page. */
async function inspect() {
  const { violations } = await axe.run({ runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa"], preload: false });
  const found = violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html.slice(0, 100)}`));
  for (const control of document.querySelectorAll("a:not(.skip), button, summary, input")) {
    const { width, height } = (control.closest("label") || control).getBoundingClientRect();
    if (width && Math.min(width, height) < 43.9) found.push(`smaller than 44 px: ${control.outerHTML.slice(0, 100)}`);
  }
  return document.documentElement.scrollWidth > innerWidth ? [...found, "wider than the screen"] : found;
}

/** Looks at a section once it shows `text`, after `act`. */
async function look(situation, section, text, act = async () => {}) {
  for (const { name, page, session } of views) {
    await page.evaluate(`location.hash = "${section}"`);
    await act(page);
    await shows(page, text);
    if (!(await page.evaluate("Boolean(window.axe)"))) await page.evaluate(`${axe.source};0`);
    for (const [screen, [width, height]] of Object.entries(SCREENS)) {
      await page.setViewport({ width, height });
      if (session) await session.send("Emulation.setTouchEmulationEnabled", { enabled: screen !== "desktop" });
      await page.evaluate("new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))");
      await page.screenshot({ path: `${pictures}/${situation}-${screen}-${name}.png` });
      for (const fault of await page.evaluate(inspect)) faults.add(`${situation}: ${fault}`);
    }
    await page.keyboard.press("Escape");
  }
  console.log(`seen: ${situation}`);
}

/** Goes by the Tab key to the control whose name begins so, and uses it. */
async function use(page, name, typed) {
  const focused = ({ tabIndex, ariaLabel, labels, textContent } = document.activeElement) => (tabIndex < 0 ? "" : ariaLabel || labels?.[0]?.textContent || textContent);
  for (let presses = 0; !(await page.evaluate(focused)).startsWith(name); presses++) {
    assert(presses < 300, `the keyboard does not reach ${name}`);
    await page.keyboard.press("Tab");
  }
  await (typed ? page.keyboard.type(typed) : page.keyboard.press("Enter"));
}

async function byKeyboard(page) {
  const jobs = [
    [["Home", "Worktop", "Name and room", ["Name", "Worktop light"], "Save"], "Saved Worktop light"],
    [["Boards", "Revoke guest", "Revoke"], "Revoked guest"],
    [["Add a board"], "Waiting for the new board"],
    [["Close", "Keys", "New key", ["Key", "note"], ["Value", "milk"], "Save"], "Saved note"],
    [["Undo", "Home"], "Worktop light"],
  ];
  for (const [steps, text] of jobs) {
    for (const step of steps) await use(page, ...[step].flat());
    await shows(page, text);
  }
}

async function measure({ page, session }) {
  await page.evaluate('location.hash = "home"');
  let [bytes, requests] = [0, 0];
  await session.send("Network.enable");
  session.on("Network.loadingFinished", ({ encodedDataLength }) => (bytes += encodedDataLength));
  session.on("Network.eventSourceMessageReceived", ({ data }) => (bytes += data.length));
  session.on("Network.requestWillBeSent", () => requests++);
  await page.setCacheEnabled(false);
  await page.emulateNetworkConditions({ download: 1e6, upload: 1e6, latency: 10 });
  await page.reload();
  const lamp = 'document.querySelector("[data-id=\\"hall/lamp\\"]")';
  const when = (holds) => `new Promise(function look(done) { ${holds} ? done(performance.now()) : requestAnimationFrame(() => look(done)); })`;
  console.log(`first view at 1 MB/s: ${Math.round(await page.evaluate(when(lamp)))} ms, ${bytes} bytes`);
  await page.emulateNetworkConditions(null);
  const taps = [];
  for (let tap = 0; tap < 9; tap++) {
    await sleep(1200);
    const changed = when(`${lamp}.ariaChecked !== before`);
    taps.push(await page.evaluate(`(async (before, began) => { ${lamp}.click(); return Math.round((await ${changed}) - began); })(${lamp}.ariaChecked, performance.now())`));
  }
  console.log(`a tap to a lamp of another board: ${taps.sort((one, other) => one - other).join(", ")} ms`);
  requests = 0;
  await sleep(30000);
  assert.equal(requests, 0, "requests of an idle page");
}

async function situations() {
  const click = (id) => async (page) => (await page.waitForSelector(`[data-id="${id}"]`)).evaluate((control) => control.click());
  start("kitchen");
  await until("kitchen serves", () => run("endpoint", "health") + " ");
  const invitation = run("invite").match(/https:\S+/)[0].replace(/'$/, "");
  run("access", "new", "guest");
  for (const { page } of views) await page.goto(`https://${BOARDS.kitchen}:2379/`);
  await look("sign-in", "home", "Connect this browser");
  for (const { name, page } of views) {
    const answer = shell(`ip netns exec kitchen curl -s --noproxy '*' -d '{"name":"${name}"}' 127.0.0.1:2379/v3/cluster/access`);
    await page.evaluate(`location.hash = "${new URL(JSON.parse(answer).page).hash}"`);
    await shows(page, "kitchen is ready");
  }
  await look("first-start", "home", "kitchen is ready");
  await kill("kitchen");
  startWithDevices("kitchen");
  for (const name of ["hall", "shed"]) startWithDevices(name, `--discovery=${invitation}`);
  await look("no-names", "home", "tolerates 1 failure");
  const labels = { "kitchen/ceiling": ["Ceiling light", "Kitchen", "ceiling", true], "kitchen/blinds": ["Blinds", "Kitchen", "blinds"], "hall/lamp": ["Hall light", "Hall", "lamp", true], "hall/motion": ["Motion", "Hall", "motion"], "shed/pump": ["Garden pump", "Garden", "pump", true], "shed/temperature": ["Outside", "Garden"] };
  for (const [id, [name, room, picture, favourite]] of Object.entries(labels)) run("put", `devices/${id}/label`, JSON.stringify({ name, room, picture, favourite }));
  run("gpio", "wire", "hall/motion", "kitchen/ceiling", "--toggle");
  run("gpio", "set", "kitchen/worktop", "60%");
  run("gpio", "press", "hall/motion");
  for (const degrees of ["19", "21", "20.5"]) run("put", "heating", degrees);
  await byKeyboard(views[0].page);
  await look("all-well", "home", "by Motion");
  await measure(views[0]);
  await look("changes", "home", "Name and room", click("kitchen/ceiling details"));
  await look("boards", "boards", "Healthy: 3 boards, tolerates 1 failure");
  await look("key", "keys", "Restore", async (page) => (await page.waitForSelector("::-p-text(heating)")).click());
  await kill("shed");
  run("gpio", "set", "--when-back", "shed/pump", "on");
  await look("shed-off", "home", "when shed is back");
  await kill("hall");
  await look("majority-lost", "home", "No quorum: 1 of 3 boards online");
  for (const name of ["hall", "shed"]) startWithDevices(name);
  await shows(views[0].page, "tolerates 1 failure");
  fs.writeFileSync(`${work}/blinds`, "echo no answer on /dev/ttyUSB0 >&2; exit 1");
  assert.throws(() => run("gpio", "set", "kitchen/blinds", "on"));
  run("service", "add", "photos", "--port=9", "--interval=1s");
  await look("failed", "home", "Retry");
  await look("service-down", "services", "Down on kitchen since");
  await kill("kitchen");
  await look("own-board-off", "home", "Continue on");
  // The other boards were restarted after the page was opened, so its first codes are worthless.
  for (const { page } of views) await page.click(".failover");
  await look("continued", "home", "Board offline (kitchen)");
}

assert.equal(shell("ip -o address"), "", "this needs a network of its own: run it with `unshare --net --mount`");
shell("mkdir -p /run/netns && mount -t tmpfs none /run/netns && ip link set lo up && ip link add house up type bridge && ip address add 10.9.0.9/24 dev house");
for (const [name, address] of Object.entries(BOARDS)) {
  shell(`ip netns add ${name} && ip link add ${name} up master house type veth peer name eth0 netns ${name}`);
  for (const step of ["link set lo up", "link set eth0 up", `address add ${address}/24 dev eth0`]) shell(`ip -n ${name} ${step}`);
}
fs.mkdirSync(pictures, { recursive: true });
fs.writeFileSync(`${work}/degrees`, "20.5");
fs.writeFileSync(`${work}/blinds`, "");
try {
  for (const browser of (process.env.BROWSERS || "chromium firefox").split(" ")) for (const theme of ["light", "dark"]) await launch(browser, theme);
  await situations();
  fs.rmSync(work, { recursive: true });
} catch (error) {
  faults.add(`${error.stack}\n${await views[0]?.page.evaluate("document.body.innerText")}\nThe logs are in ${work}`);
}
for (const board of Object.values(running)) board.kill("SIGKILL");
for (const { page } of views) await page.browser().close();
for (const fault of faults) console.error(fault);
process.exit(faults.size ? 1 : 0);
