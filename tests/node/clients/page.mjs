// Drives the live page in Chromium, over the DevTools protocol on a pipe. page.rs starts the fleet.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const [chromium, url, token, profile, screenshots, protectedUrl] = process.argv.slice(2);
const flags = ["--headless", "--no-sandbox", "--disable-gpu", "--remote-debugging-pipe", `--user-data-dir=${profile}`];
// The browser must contact no other host.
const offline = ["--disable-background-networking", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*"];
const browser = spawn(chromium, [...flags, ...offline], { stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"] });
process.on("exit", () => browser.kill());

const [replies, events] = [[], []];
let received = "";
browser.stdio[4].setEncoding("utf8").on("data", (chunk) => {
  const messages = (received + chunk).split("\0");
  received = messages.pop();
  for (const it of messages.map((text) => JSON.parse(text))) it.method ? events.push(it) : replies[it.id](it);
});

let sessionId;
async function send(method, params = {}) {
  browser.stdio[3].write(`${JSON.stringify({ id: replies.length, method, params, sessionId })}\0`);
  const { result, error } = await new Promise((resolve) => replies.push(resolve));
  assert.equal(error, undefined, method);
  return result;
}

const evaluate = async (expression) => (await send("Runtime.evaluate", { expression, returnByValue: true })).result.value;
const text = (selector) => evaluate(`document.querySelector(${JSON.stringify(selector)})?.innerText ?? ""`);

async function shows(selector, pattern) {
  for (let tries = 0; tries < 200 && !pattern.test(await text(selector)); tries++) await sleep(100);
  assert.match(await text(selector), pattern);
}

async function press(key) {
  const windowsVirtualKeyCode = { Tab: 9, Enter: 13, Home: 36, ArrowDown: 40 }[key];
  await send("Input.dispatchKeyEvent", { type: "keyDown", key, windowsVirtualKeyCode, text: key === "Enter" ? "\r" : "" });
  await send("Input.dispatchKeyEvent", { type: "keyUp", key, windowsVirtualKeyCode });
}

async function tabTo(id) {
  for (let tabs = 0; (await evaluate("document.activeElement.id")) !== id; tabs++) {
    assert.ok(tabs < 30, `the keyboard does not reach ${id}`);
    await press("Tab");
  }
}

async function enterToken(typed, id = "token") {
  await tabTo(id);
  await send("Input.insertText", { text: typed });
  await press("Enter");
}

const { targetId } = await send("Target.createTarget", { url: "about:blank" });
({ sessionId } = await send("Target.attachToTarget", { targetId, flatten: true }));
for (const domain of ["Runtime", "Network", "Log"]) await send(`${domain}.enable`);
await send("Emulation.setFocusEmulationEnabled", { enabled: true });
await send("Page.navigate", { url });

await shows("#whole", /^No: see e$/);
await shows("#same", /^No: see b, c$/);
await shows("#strictest", /^per-key: \d+$/);
await shows("#attention", /d: the certificate expires in 8 days/);
await shows("#group", /[abc] decides the exact limits/);
await shows("#members", /e\s+forgotten for/);
await shows("#reading", /admitted.*denied/);
await tabTo("chart");
await press("Home");
assert.equal(await evaluate("chart.ariaValueNow"), "0");

await enterToken("not-the-token-of-this-node");
await shows("#keys-note", /does not accept/);
assert.doesNotMatch(await text("body"), /onerror|alice|secret-/);
await enterToken(token);
await shows("#keys", /<img src=x onerror="document.title='run'">\\u\{1b\}\[2J\s+\d+\s+\w/);
await shows("#keys", /secret-banned\s+3\s+banned/);
assert.equal(await evaluate("document.images.length"), 0);
assert.match(await evaluate("document.title"), /^\(\d\) rlnode · edge$/);

mkdirSync(screenshots, { recursive: true });
for (const width of [390, 960, 1600]) {
  for (const value of ["light", "dark"]) {
    await send("Emulation.setDeviceMetricsOverride", { width, height: 900, deviceScaleFactor: 1, mobile: false });
    await send("Emulation.setEmulatedMedia", { features: [{ name: "prefers-color-scheme", value }] });
    const { data } = await send("Page.captureScreenshot", { captureBeyondViewport: true });
    writeFileSync(`${screenshots}/${width}-${value}.png`, data, "base64");
    assert.ok(await evaluate("document.documentElement.scrollWidth <= innerWidth"), `it overflows at ${width} px`);
    const red = await evaluate("parseInt(getComputedStyle(document.body).backgroundColor.slice(4))");
    assert.equal(red < 128, value === "dark");
  }
}

await tabTo("ranking");
await press("ArrowDown");
await shows("#keys", /alice\s+40\s+per-key/);
await tabTo("lock");
await press("Enter");
assert.doesNotMatch(await evaluate("document.body.textContent"), /onerror|alice|secret-/);

const of = (method) => events.filter((event) => event.method === method).map((event) => event.params);
assert.deepEqual(of("Runtime.exceptionThrown"), []);
assert.deepEqual(of("Log.entryAdded").filter(({ entry }) => entry.source === "security"), []);
const requested = of("Network.requestWillBeSent").map(({ request }) => request.url);
assert.deepEqual(requested.filter((it) => !it.startsWith(url) && !it.startsWith("data:")), []);

await send("Page.navigate", { url: protectedUrl });
await shows("body", /Enter a token with the right read/);
assert.doesNotMatch(await text("body"), /does not answer|Members/);
await enterToken(`${token}wrong`, "read-token");
await shows("#sign-in-note", /does not accept/);
await enterToken(`${token}shop`, "read-token");
await shows("#sign-in-note", /may not read/);
await enterToken(`${token}monitor`, "read-token");
await shows("body", /Yes, one standalone node/);
await enterToken(`${token}admin`);
await shows("#who", /Nobody/);

// These cases take minutes or faults to produce, so they are added to the node's responses.
const keys = ["rlnode-bench-1", "3fff:1::/64", "bob"].map((key) => ({ key, limit_name: "login", reason: "share", count: 7, missed_max: 0, sampling_error: 0 }));
const added = {
  cluster: "rlnode",
  notices: [{ subjects: ["a"], text: "is open" }],
  traffic: [0, 600, 605].map((at_s) => ({ at_s, admitted: at_s ? 10 : 50000, denied: 0 })),
  limits: [{ name: "login", exact: true, checks: 21, denied: 21, denials: { keys, unlisted_max: 0 } }],
};
await evaluate(`Response.prototype.json = async function () {
  return { ...JSON.parse(await this.text()), ...${JSON.stringify(added)} };
}`);
await shows("#title", /^rlnode$/);
await shows("#attention", /Nothing\.\s+notice\s*a: is open/i);
await shows("#keys", /\(2 keys of rlnode bench\)\s+14.*bob\s+7\s+the leader did not answer/s);
assert.match(await evaluate("chart.textContent"), /10K/);
await tabTo("span");
await press("ArrowDown");
assert.doesNotMatch(await evaluate("chart.textContent"), /K/);
assert.deepEqual(of("Runtime.exceptionThrown"), []);

await send("Network.emulateNetworkConditions", { offline: true, latency: 0, downloadThroughput: 0, uploadThroughput: 0 });
await shows("#stale", /does not answer/);
process.exit(0);
