// Uses the live page in Chromium. page.rs starts the fleet.
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { enter, evaluate, events, press, send, shows, tabTo, text } from "./browser.mjs";

const [url, token, screenshots, protectedUrl] = process.argv.slice(4);
await send("Page.navigate", { url });

await shows("#whole", /^No: see e$/);
await shows("#same", /^No: see b, c$/);
await shows("#strictest", /^per-key: \d+ or more$/);
await shows("#attention", /d: the certificate expires in 8 days/);
await shows("#group", /[abc] decides the exact limits/);
await shows("#members", /e\s+forgotten for/);
await shows("#attention", /checks skip typo, because no check has had remote_addr/);
await shows("#limits", /typo\s+9\/h\s+0\s+0\s+852\s+login\s+5\/h\s+0\s+0\s+0/);
await shows("#members", /Checks\/min.*a\s+reachable\s+\d+\s+\d+\s+\d+\.\d/s);
await shows("#reading", /admitted.*denied/);
await tabTo("chart");
await press("Home");
assert.equal(await evaluate("chart.ariaValueNow"), "0");

await enter("token", "not-the-token-of-this-node");
await shows("#keys-note", /does not accept/);
assert.doesNotMatch(await text("body"), /<img|alice|secret-/);
await enter("token", token);
await shows("#keys", /<img src=x>\\u\{1b\}\[2J\s+\d+\s+\w/);
await shows("#keys", /secret-banned\s+3\s+banned/);
assert.equal(await evaluate("document.images.length"), 0);
assert.match(await evaluate("document.title"), /^\(\d\) rlnode · edge$/);

await enter("search-key", "");
await shows("#search-note", /^Enter a key or an address\.$/);
await enter("search-key", "secret-");
await shows("#search-note", /No denials were found/);
await enter("search-key", "banned");
// On a busy machine, the member that has the ban may answer too late. The page then says so.
await shows("#history", /\(bans and other refusals\)\s+3\s+banned\s+b\s+\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC|Gap on b: no answer/);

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
assert.doesNotMatch(await evaluate("document.body.textContent"), /<img|alice|secret-/);
assert.equal(await evaluate("document.getElementById('search-key').value + denials.textContent"), "");

const of = (method) => events.filter((event) => event.method === method).map((event) => event.params);
assert.deepEqual(of("Runtime.exceptionThrown"), []);
assert.deepEqual(of("Log.entryAdded").filter(({ entry }) => entry.source === "security"), []);
const requested = of("Network.requestWillBeSent").map(({ request }) => request.url);
assert.deepEqual(requested.filter((it) => !it.startsWith(url) && !it.startsWith("data:")), []);

await send("Page.navigate", { url: protectedUrl });
await shows("body", /Enter a token with the right read/);
assert.doesNotMatch(await text("body"), /does not answer|Members/);
await enter("read-token", `${token}wrong`);
await shows("#sign-in-note", /does not accept/);
await enter("read-token", `${token}shop`);
await shows("#sign-in-note", /may not read/);
await enter("read-token", `${token}monitor`);
await shows("body", /Yes, one standalone node/);
await enter("token", "");
await shows("#keys-note", /does not accept/);
await send("Page.navigate", { url: protectedUrl });
await shows("body", /Enter a token with the right read/);
await enter("read-token", `${token}admin`);
await shows("#who", /Needs the token/);
await enter("token", "");
await shows("#who", /Nobody/);

// These cases take minutes or faults to produce, so they are added to the node's responses.
const keys = ["rlnode-bench-1", "3fff:1::/64", "bob"].map((key) => ({ key, id: "0b", limit_name: "login", reason: "share", count: 7, missed_max: 0, sampling_error: 0 }));
const added = {
  cluster: "rlnode",
  notices: [{ subjects: ["a"], text: "is open" }],
  traffic: [0, 600, 605].map((at_s) => ({ at_s, admitted: at_s ? 10 : 50000, denied: 0 })),
  limits: [{ name: "login", exact: true, checks: 21, denied: 21, skipped: 0 }],
  denials: [
    { node: "a", limit_name: "login/<img>", by: "*", shared: true, reason: "share", count: 2, first_ms: 1, last_ms: 2 },
    { node: "a", limit_name: "mine", by: "{key}", shared: false, reason: "limit", count: 3, first_ms: 1, last_ms: 1 },
  ],
  complete_since_ms: null,
  gaps: [{ node: "a", cause: "overwritten", limit: "login" }],
  missing: ["tenant"],
};
const top = { limits: [{ name: "login", denials: { keys, unlisted_max: 0 }, checks: { keys, unlisted_max: 0 } }] };
const addToResponses = (fields) => evaluate(`Response.prototype.json = async function () {
  return { ...JSON.parse(await this.text()), ...(this.url.includes("v1/top") ? ${JSON.stringify(top)} : ${JSON.stringify(fields)}) };
}`);
await addToResponses(added);
await shows("#title", /^rlnode$/);
await shows("#attention", /Nothing\.\s+notice\s*a: is open/i);
await shows("#keys", /\(2 keys of rlnode bench\)\s+14.*bob\s+7\s+the leader did not answer/s);
assert.match(await evaluate("chart.textContent"), /10K/);
await tabTo("span");
await press("ArrowDown");
assert.doesNotMatch(await evaluate("chart.textContent"), /K/);
await enter("search-key", "bob");
await shows("#denials", /login\/<img>\s+2\s+the leader did not answer.*all callers together/);
await shows("#denials", /mine\s+3.*may be those of others.*login/s);
await shows("#search-note", /incomplete\. .*count by tenant were not searched.*\nGap on a \(login\): newer denials/);
await press("Tab");
await send("Input.insertText", { text: "acme" });
await press("Enter");
await shows("#denials", /login/);
const search = of("Network.requestWillBeSent").findLast(({ request }) => request.method === "POST");
assert.deepEqual(JSON.parse(search.request.postData), { key: "bob", listed: [{ limit_name: "login", id: "0b" }], attributes: { tenant: "acme" } });
for (const [key, complete_since_ms, missing, note] of [
  ["bob", 1, ["tenant"], /^The list is incomplete\. Limits that count by tenant/],
  ["bob", 1, ["key"], /^The list is incomplete\. Only the rules of its rows[^.]*\.$/],
  ["bob", null, [], /^The list is incomplete\.$/],
  ["bob", 1, [], /^The list is complete\.$/],
  ["192.0.2.1", 1, [], /covers only the address/],
]) {
  await addToResponses({ ...added, complete_since_ms, missing, gaps: [] });
  await evaluate("document.getElementById('search-key').value = ''; document.getElementById('search-key').focus()");
  await enter("search-key", key);
  await shows("#search-note", note);
}
const node = await evaluate("document.querySelector('#members td').textContent");
const overloaded = { severity: "critical", kind: "overloaded", subjects: [node], problem: "is behind", remedy: "add CPU" };
await addToResponses({ attention: [overloaded] });
await shows("#attention", /is behind\s+→ add CPU/);
await shows("#members", /reachable\s+\d+ \(!\)/);
assert.deepEqual(of("Runtime.exceptionThrown"), []);

await send("Network.emulateNetworkConditions", { offline: true, latency: 0, downloadThroughput: 0, uploadThroughput: 0 });
await shows("#stale", /does not answer/);
assert.equal(await evaluate("document.title"), "(no answer) rlnode · " + node);
await send("Emulation.setDeviceMetricsOverride", { width: 390, height: 400, deviceScaleFactor: 1, mobile: false });
await evaluate("scrollTo(0, document.body.scrollHeight)");
assert.ok(await evaluate("scrollY > 20 && stale.getBoundingClientRect().top >= 0"), "the banner is out of view");
process.exit(0);
