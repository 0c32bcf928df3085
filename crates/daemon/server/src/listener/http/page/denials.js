// The search for one caller's denials of the last day. The node serves this file and page.js as one script.

/**
 * @typedef {{ node: string, limit_name: string, by: string, reason: string, count: number, first_ms: number,
 *   last_ms: number, peek: boolean, shared: boolean, cause?: string }} DenialRun
 * @typedef {{ node: string, cause: string, limit: string | null, until_ms: number | null }} HistoryGap
 * @typedef {{ denials: DenialRun[], ambiguous: DenialRun[], complete_since_ms: number | null, gaps: HistoryGap[],
 *   missing: string[], left_out: string[] }} Denials
 */

/** @type {Record<string, string | undefined>} */
const GAP_CAUSES = {
  started: "the node was started",
  overwritten: "a flood has overwritten older denials",
  cut: "older denials did not fit in the answer",
  unreachable: "no answer",
  no_history: "an embedded member keeps no history",
};

const SHARED_NOTE = "All callers share the following buckets, so these denials may be those of others.";

/** Roughly an address or a network. It only decides about a hint. */
const ADDRESS = /^(\d+(\.\d+){3}|([\da-f]*:){2}[\da-f:.]*)(\/\d+)?$/i;

/** Numbers the searches, so that a late answer replaces no newer one, and does not outlive the token. */
let searchNumber = 0;

function searchFields() {
  return [...byId("search").querySelectorAll("input")];
}

async function searchDenials() {
  const number = ++searchNumber;
  const filled = searchFields().filter((it) => it.value);
  const { key, endpoint, ...attributes } = Object.fromEntries(filled.map((it) => [it.dataset.field, it.value]));
  byId("denials").replaceChildren();
  answer("search-note", "quiet", "Searching…");
  try {
    const response = await request("v1/denials", state.token, { key, endpoint, attributes });
    const body = await response.json();
    if (!response.ok) throw new Error(body.detail ?? `the node answered ${response.status}`);
    if (number === searchNumber) showDenials(body, ADDRESS.test(key ?? attributes.ip ?? ""));
  } catch (error) {
    if (number === searchNumber) answer("search-note", "critical", `The search failed: ${messageOf(error)}`);
  }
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
    const places = gaps.filter((it) => it.cause === cause).map(place);
    return `Gap on ${listed(places)}: ${GAP_CAUSES[cause] ?? cause}.`;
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
  return `${new Date(unixMs).toLocaleDateString("en-GB", { weekday: "short" })} ${clockTime(unixMs / 1000)}`;
}
