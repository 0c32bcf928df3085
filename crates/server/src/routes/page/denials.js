// The search for one caller's denials of the last week. The node serves this file and page.js as one script.

/**
 * @typedef {{ node: string, limit_name: string, by: string, reason: string, count: number, first_ms: number,
 *   last_ms: number, peek: boolean, shared: boolean, cause?: string }} DenialRun
 * @typedef {{ node: string, cause: string, limit: string | null, since_ms?: number | null, until_ms: number | null }} HistoryGap
 * @typedef {{ denials: DenialRun[], ambiguous: DenialRun[], complete_since_ms: number | null, gaps: HistoryGap[],
 *   missing: string[], left_out: string[] }} Denials
 */

/** @type {Record<string, string | undefined>} */
const GAP_CAUSES = {
  started: "it started then, and has no record of that time",
  overwritten: "newer denials have overwritten older ones",
  cut: "older denials did not fit in the response",
  unreachable: "no answer",
  left: "it has left the cluster, and its denials with it",
  no_history: "an embedded node keeps no history",
};

const SHARED_NOTE = "All callers share the following buckets, so these denials may be those of others.";

/** The most rows that the node takes in one search. */
const LISTED_MAX = 64;
/** After a rolling restart, every node has a gap. The latest ones matter most. */
const GAPS_SHOWN = 5;

/** Roughly an address or a network. It only decides about a hint. */
const ADDRESS = /^(\d+(\.\d+){3}|([\da-f]*:){2}[\da-f:.]*)(\/\d+)?$/i;

/** Numbers the searches, so that a late answer replaces no newer one, and does not outlive the token. */
let searchNumber = 0;

function searchFields() {
  return [...byId("search").querySelectorAll("input")];
}

async function searchDenials() {
  const number = ++searchNumber;
  const values = searchFields().map((it) => [it.dataset.field, it.value.trim()]);
  const { key, endpoint, ...attributes } = Object.fromEntries(values.filter(([, value]) => value));
  byId("denials").replaceChildren();
  if (!values.some(([, value]) => value)) return answer("search-note", "warning", "Enter a key or an address.");
  answer("search-note", "quiet", "Searching…");
  try {
    const response = await request("v1/denials", state.token, { ...callerOf(key), endpoint, attributes });
    const body = await response.json();
    if (!response.ok) throw new Error(body.detail ?? `the node answered ${response.status}`);
    if (number === searchNumber) showDenials(body, ADDRESS.test(key ?? attributes.ip ?? ""));
  } catch (error) {
    if (number === searchNumber) answer("search-note", "critical", `The search failed: ${messageOf(error)}`);
  }
}

/**
 * A key as the page lists it may have escapes, or be masked, shortened or joined from several values. The node
 * then finds its denials by the ids of its rows.
 * @param {string | undefined} typed
 */
function callerOf(typed) {
  // A key has a row for each override, and a row may be in only one of the rankings.
  const all = state.keys?.limits.flatMap((it) => [...it.denials.keys, ...it.checks.keys]) ?? [];
  const rows = all.filter((it) => keyText(it) === typed);
  const byRule = new Map(rows.filter((it) => it.id).map(({ limit_name, id }) => [limit_name + id, { limit_name, id }]));
  const [first] = rows;
  if (!first) return { key: typed };
  return { key: first.key, key_b64: first.key_b64, listed: [...byRule.values()].slice(0, LISTED_MAX) };
}

/** @param {KeyCount} row */
function searchButton(row) {
  const button = element("button", "", keyText(row));
  button.title = "Search for its denials";
  button.dataset.row = `${row.limit_name} ${keyText(row)}`;
  button.addEventListener("click", async () => {
    forgetSearch();
    field("search-key").value = keyText(row);
    byId("search-key").focus();
    await searchDenials();
  });
  return button;
}

function forgetSearch() {
  searchNumber++;
  field("search-key").value = "";
  for (const id of ["search-more", "search-note", "denials"]) byId(id).replaceChildren();
}

/**
 * @param {Denials} found
 * @param {boolean} isByAddress whether an address has stood for the key
 */
function showDenials({ denials, ambiguous, complete_since_ms: sinceMs, gaps, missing, left_out }, isByAddress) {
  const runs = [...denials, ...ambiguous].sort((a, b) => b.last_ms - a.last_ms);
  const own = runs.filter((it) => !it.shared);
  const shared = runs.filter((it) => it.shared);
  const parts = own.length ? [denialTable(own)] : [];
  if (shared.length) parts.push(element("p", "quiet", SHARED_NOTE), denialTable(shared));
  fill("denials", ...parts);
  // The node finds a masked or shortened key only by the ids of its rows, and still misses the key itself.
  const isByRows = missing.includes("key") && field("search-key").value !== "";
  const wanted = missing.filter((it) => !isByRows || it !== "key");
  const isComplete = sinceMs !== null && !missing.length;
  const since = isComplete && gaps.length ? ` only since ${dayAndTime(sinceMs)}` : "";
  const sentences = [
    own.length ? "" : `No denials ${shared.length ? "of this caller's own " : ""}were found.`,
    isComplete ? `The list is complete${since}.` : "The list is incomplete.",
    isByRows ? "Only the rules of its rows above were searched; enter the original key to search all." : "",
    wanted.length ? `Limits that count by ${listed(wanted)} were not searched; fill in those values too.` : "",
    left_out.length ? `Other requests of this caller were denied by ${listed(left_out)}; fill in fewer values.` : "",
    isByAddress ? "This covers only the address; if the caller has a key, search for that too." : "",
  ];
  const lines = [sentences.filter(Boolean).join(" "), ...gaps.slice(0, GAPS_SHOWN).map(describeGap)];
  if (gaps.length > GAPS_SHOWN) lines.push(`More gaps on ${listed(gaps.slice(GAPS_SHOWN).map(hostOf))}.`);
  answer("search-note", isComplete && !gaps.length ? "quiet" : "warning", lines.join("\n"));
  wanted.forEach(offerField);
}

/** @param {DenialRun[]} runs */
function denialTable(runs) {
  const rows = runs.map((it) => [
    cell(limitName(visible(it.limit_name), false), "text"),
    cell(grouped(it.count), "number"),
    cell(reasonText(it.limit_name, it.reason) + (it.peek ? " (peek)" : "") + (it.cause ? ` (${it.cause})` : "")),
    cell(it.node),
    cell(dayAndTime(it.first_ms)),
    cell(dayAndTime(it.last_ms)),
    cell(it.by === "*" ? "all callers together" : visible(it.by), "quiet"),
  ]);
  return table(["Limit", "#Denied", "Why", "Host", "First", "Last", "Counted by"], rows);
}

/** @param {HistoryGap} gap */
function hostOf({ node, limit }) {
  return (node || "an expected member") + (limit ? ` (${limit})` : "");
}

/** @param {HistoryGap} gap */
function describeGap(gap) {
  const since = gap.since_ms ? ` from ${dayAndTime(gap.since_ms)}` : "";
  const until = gap.until_ms ? ` until ${dayAndTime(gap.until_ms)}` : "";
  return `Gap on ${hostOf(gap)}${since}${until}: ${GAP_CAUSES[gap.cause] ?? gap.cause}.`;
}

/** @param {string} name an attribute, `key` or `endpoint` */
function offerField(name) {
  if (searchFields().some((it) => it.dataset.field === name)) return;
  const input = document.createElement("input");
  // As the input's `name`, it could hide a property of the form.
  input.dataset.field = name;
  byId("search-more").append(element("label", "", `${visible(name)} `, input));
}

/**
 * Formats a time as `rlnode why` does.
 * @param {number} unixMs
 */
function dayAndTime(unixMs) {
  return new Date(unixMs).toISOString().replace(/T(.{8}).*/, " $1 UTC");
}
