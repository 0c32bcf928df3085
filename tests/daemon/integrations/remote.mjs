// Runs each line of the input, a JSON string of statements, and answers with "ok" or the error. See testkit's `Browser`.
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import * as browser from "./browser.mjs";

const AsyncFunction = (async () => {}).constructor;
const names = { assert, ...browser };
for await (const line of createInterface({ input: process.stdin })) {
  try {
    await new AsyncFunction(...Object.keys(names), JSON.parse(line))(...Object.values(names));
    assert.deepEqual(browser.events.filter((it) => it.method === "Runtime.exceptionThrown"), []);
    console.log("ok");
  } catch (error) {
    console.log(JSON.stringify(String(error)));
  }
}
process.exit(0);
