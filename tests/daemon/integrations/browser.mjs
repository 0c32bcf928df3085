// Drives Chromium over the DevTools protocol on a pipe. The program's first two arguments are the
// browser and the folder of its profile.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";

const [chromium, profile] = process.argv.slice(2);
const flags = ["--headless", "--no-sandbox", "--disable-gpu", "--remote-debugging-pipe", `--user-data-dir=${profile}`];
// The browser must contact no other host.
const offline = ["--disable-background-networking", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*"];
const browser = spawn(chromium, [...flags, ...offline], { stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"] });
process.on("exit", () => browser.kill());

const replies = [];
export const events = [];
let received = "";
browser.stdio[4].setEncoding("utf8").on("data", (chunk) => {
  const messages = (received + chunk).split("\0");
  received = messages.pop();
  for (const it of messages.map((text) => JSON.parse(text))) it.method ? events.push(it) : replies[it.id](it);
});

let sessionId;
export async function send(method, params = {}) {
  browser.stdio[3].write(`${JSON.stringify({ id: replies.length, method, params, sessionId })}\0`);
  const { result, error } = await new Promise((resolve) => replies.push(resolve));
  assert.equal(error, undefined, method);
  return result;
}

export const evaluate = async (expression) => (await send("Runtime.evaluate", { expression, returnByValue: true })).result.value;
export const text = (selector) => evaluate(`document.querySelector(${JSON.stringify(selector)})?.innerText ?? ""`);

export async function shows(selector, pattern) {
  for (let tries = 0; tries < 200 && !pattern.test(await text(selector)); tries++) await sleep(100);
  assert.match(await text(selector), pattern);
}

export async function press(key) {
  const windowsVirtualKeyCode = { Tab: 9, Enter: 13, Home: 36, ArrowDown: 40 }[key];
  await send("Input.dispatchKeyEvent", { type: "keyDown", key, windowsVirtualKeyCode, text: key === "Enter" ? "\r" : "" });
  await send("Input.dispatchKeyEvent", { type: "keyUp", key, windowsVirtualKeyCode });
}

export async function tabTo(id) {
  for (let tabs = 0; (await evaluate("document.activeElement.id")) !== id; tabs++) {
    assert.ok(tabs < 50, `the keyboard does not reach ${id}`);
    await press("Tab");
  }
}

export async function enter(id, typed) {
  await tabTo(id);
  await send("Input.insertText", { text: typed });
  await press("Enter");
}

const { targetId } = await send("Target.createTarget", { url: "about:blank" });
({ sessionId } = await send("Target.attachToTarget", { targetId, flatten: true }));
for (const domain of ["Runtime", "Network", "Log"]) await send(`${domain}.enable`);
await send("Emulation.setFocusEmulationEnabled", { enabled: true });
