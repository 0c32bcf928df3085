// Loads the site whose URL is the third argument, uses it as its scripts would, and prints what it gets.
import assert from "node:assert/strict";
import { evaluate, send, shows, text } from "../browser.mjs";

// This function runs in the page.
async function use() {
  const get = async (target, options) => {
    const response = await fetch(target, options);
    return `${target} ${response.status} ${await response.text()}`;
  };
  const expired = { Authorization: "Bearer expired" };
  const call = () => get("/v1/items", { headers: { ...expired, "Answer-Status": "401" } });
  return [
    ...(await Promise.all(Array.from({ length: 8 }, call))),
    await get("/v1/refresh", { method: "POST", headers: expired }),
    await get("/login", { method: "POST", headers: { "Answer-Status": "422" }, body: "a typo" }),
    await get("/login", { method: "POST", body: "the password" }),
    await get("/search/.%2Fconfigure"),
    await get("/search?colour[]=red&colour[]=blue&size[]=s&size[]=m&brand[]=a"),
    await get("/missing.png"),
  ];
}

await send("Security.setIgnoreCertificateErrors", { ignore: true });
await send("Page.navigate", { url: process.argv[4] });
await shows("body", /scripts ran/);
console.log(await text("body"), "over", await evaluate("performance.getEntriesByType('navigation')[0].nextHopProtocol"));
const used = await send("Runtime.evaluate", { expression: `(${use})()`, awaitPromise: true, returnByValue: true });
assert.equal(used.exceptionDetails, undefined);
console.log(used.result.value.join("\n"));
process.exit(0);
