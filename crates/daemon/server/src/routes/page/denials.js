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
  started: "the node has no record from before a start",
  overwritten: "a flood has overwritten denials",
  cut: "older denials did not fit in the answer",
  unreachable: "no answer",
  left: "the node has left, and its denials with it",
  no_history: "an embedded member keeps no history",
};

const SHARED_NOTE = "All callers share the following buckets, so these denials may be those of others.";

/** The most rows that the node takes in one search. */
const LISTED_MAX = 64;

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
  const ranking = field("ranking").value === "denials" ? "denials" : "checks";
  const all = state.keys?.limits.flatMap((it) => it[ranking].keys) ?? [];
  const rows = all.filter((it) => keyText(it).trim() === typed);
  const listed = rows.filter((it) => it.id).map(({ limit_name, id }) => ({ limit_name, id }));
  const [first] = rows;
  return first ? { key: first.key, key_b64: first.key_b64, listed: listed.slice(0, LISTED_MAX) } : { key: typed };
}

/** @param {string} text a key as the page lists it */
function searchButton(text) {
  const button = element("button", "", text);
  button.title = "Search for its denials";
  button.addEventListener("click", async () => {
    forgetSearch();
    field("search-key").value = text;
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
function showDenials(
  { denials, ambiguous, complete_since_ms: sinceMs, gaps, missing, left_out: leftOut },
  isByAddress,
) {
  const runs = [...denials, ...ambiguous].sort((a, b) => b.last_ms - a.last_ms);
  const own = runs.filter((it) => !it.shared);
  const shared = runs.filter((it) => it.shared);
  const parts = own.length ? [denialTable(own)] : [];
  if (shared.length) parts.push(element("p", "quiet", SHARED_NOTE), denialTable(shared));
  fill("denials", ...parts);
  const isComplete = sinceMs !== null && !missing.length;
  const sentences = [
    own.length ? "" : `No denials ${shared.length ? "of this caller's own " : ""}were found.`,
    isComplete ? `The list is complete since ${dayAndTime(sinceMs)}.` : "The list is incomplete.",
    ...describeGaps(gaps),
    missing.length ? `Limits that count by ${listed(missing)} were not searched; fill in those values too.` : "",
    leftOut.length ? `Other requests of this caller were denied by ${listed(leftOut)}; fill in fewer values.` : "",
    isByAddress ? "This covers only the address; if the caller has a key, search for that too." : "",
  ];
  answer("search-note", isComplete ? "quiet" : "warning", sentences.filter(Boolean).join(" "));
  missing.forEach(offerField);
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

/**
 * Returns one sentence for each cause.
 * @param {HistoryGap[]} gaps
 */
function describeGaps(gaps) {
  const place = (/** @type {HistoryGap} */ it) =>
    (it.node || "an expected member") + (it.limit ? ` (${it.limit})` : "");
  return [...new Set(gaps.map((it) => it.cause))].map((cause) => {
    const ofCause = gaps.filter((it) => it.cause === cause);
    const spans = ofCause.flatMap(({ since_ms, until_ms }) =>
      since_ms && until_ms ? [`${dayAndTime(since_ms)} to ${dayAndTime(until_ms)}`] : [],
    );
    const when = spans.length ? ` (${spans.length < ofCause.length ? "also " : ""}${listed(spans)})` : "";
    return `Gap on ${listed(ofCause.map(place))}: ${GAP_CAUSES[cause] ?? cause}${when}.`;
  });
}

/** @param {string} name an attribute, `key` or `endpoint` */
function offerField(name) {
  if (searchFields().some((it) => it.dataset.field === name)) return;
  const input = document.createElement("input");
  // As the input's `name`, it could hide a property of the form.
  input.dataset.field = name;
  byId("search-more").append(element("label", "", `${visible(name)} `, input));
}

/** @param {number} unixMs */
function dayAndTime(unixMs) {
  const day = new Date(unixMs).toLocaleDateString("en-GB", { day: "numeric", month: "short" });
  return `${day} ${clockTime(unixMs / 1000)}`;
}
