// Takes the manual's picture of the live page. Three nodes get made-up traffic, and then one of them
// gets no more. That takes five minutes, and needs the ports of examples/three-nodes.toml:
//
//   node tests/daemon/integrations/page_picture.mjs chromium target/browser target/debug/rlnode target/page.png
//   pngquant 64 - <target/page.png >docs/images/page.png
import { execFileSync, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { enter, evaluate, send, shows } from "./browser.mjs";

const URLS = { a: "http://127.0.0.1:7411/", b: "http://127.0.0.1:7421/", c: "http://127.0.0.1:7431/" };
const SETTINGS = `
[admin]
token_file = "token"
[[limit]]
name = "per-address"
key = "{remote_addr}"
rate = "20/s"
[[limit]]
name = "login"
endpoint = "/login"
rate = "5/min"
`;

const [rlnode, picture] = process.argv.slice(4);
const folder = mkdtempSync(`${tmpdir()}/rlnode-picture-`);
const token = randomUUID();
const example = readFileSync(new URL("../../../examples/three-nodes.toml", import.meta.url));
writeFileSync(`${folder}/token`, token, { mode: 0o600 });
writeFileSync(`${folder}/cluster.toml`, example + SETTINGS);
execFileSync(rlnode, ["cert", "init", "--dir", `${folder}/certs`]);
const nodes = Object.keys(URLS).map((name) => {
  execFileSync(rlnode, ["cert", "issue", "--dir", `${folder}/certs`, "--node", name]);
  return spawn(rlnode, ["--config", `${folder}/cluster.toml`, "--node", name], { stdio: ["ignore", "ignore", "inherit"] });
});
process.on("exit", () => {
  nodes.forEach((node) => node.kill("SIGKILL"));
  rmSync(folder, { recursive: true });
});
for (const node of nodes) node.on("exit", () => process.exit(1));
await sleep(10_000);

async function check(url, key, endpoint = "/") {
  const headers = { "Content-Type": "application/json" };
  const response = await fetch(`${url}v1/check`, { method: "POST", headers, body: JSON.stringify({ key, endpoint }) });
  await response.text();
}

for (let second = 0; second < 260; second++) {
  const paced = sleep(1000);
  for (const url of second < 185 ? Object.values(URLS) : [URLS.a, URLS.b]) {
    for (let left = 2 + 3 * Math.random(); left > 0; left--) await check(url, randomUUID());
  }
  if (second > 50 && second < 130) for (let left = 6; left > 0; left--) await check(URLS.b, "crawler");
  if (second > 200 && second < 230) await check(URLS.a, "mallory", "/login");
  await paced;
}

await send("Emulation.setDeviceMetricsOverride", { width: 1200, height: 900, deviceScaleFactor: 1, mobile: false });
await send("Emulation.setScrollbarsHidden", { hidden: true });
await send("Page.navigate", { url: URLS.a });
await shows("#attention", /c: its checks stopped/);
await enter("token", token);
await shows("#keys", /crawler/);
await evaluate("document.activeElement.blur()");
const { data } = await send("Page.captureScreenshot", { captureBeyondViewport: true });
writeFileSync(picture, data, "base64");
process.exit(0);
