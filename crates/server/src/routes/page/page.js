// The live page. It polls `v1/fleet`, and `v1/top` once it has the admin token.
//
// Keys and names come from users. They reach the document only as text nodes, never as markup. The
// tokens stay in variables, so closing or reloading the page forgets them.

/**
 * The parts of the responses that the page reads. docs/openapi.json describes them.
 *
 * @typedef {{ severity: string, kind: string, subjects: string[], problem: string, remedy: string }} Attention
 * @typedef {{ bytes: number, error: string | null }} StorageHealth
 * @typedef {{ version: string, uptime_ms: number, limits_digest: string, lists_digest: string,
 *   customers: { rows: number }[], reload_error: string | null, lag_ms: number, storage: StorageHealth | null,
 *   certificate_ends_s: number | null }} Health
 * @typedef {{ name: string, state: string, since_ms: number | null, health: Health | null,
 *   no_report: string | null, last_minute?: { checks: number, denied: number } | null }} Member
 * @typedef {{ name: string, shadow: boolean, exact: boolean, rate: string | null, checks: number, denied: number,
 *   skipped: number }} LimitTotals
 * @typedef {{ name: string, state: string, fault: string | null }} Voter
 * @typedef {{ leader: string | null, group_started_ms: number | null, rows: number, voters: Voter[] }} Exact
 * @typedef {{ name: string, ago_ms: number | null, listed: boolean }} Left
 * @typedef {{ window_ms: number, lacking: string[], partial: Record<string, number> }} Coverage
 * @typedef {{ node: string, cluster: string | null, at_ms: number, has_admin_token: boolean,
 *   attention: Attention[], notices: { kind?: string, subjects: string[], text: string }[],
 *   members: Member[], absent: { entry: string, nodes: string[] }[], left: Left[],
 *   limits: LimitTotals[], idle_limits: LimitTotals[], untracked_checks: number,
 *   step_s: number, traffic: Step[], exact?: Exact } & Coverage} Fleet
 * @typedef {{ key?: string, key_b64?: string, id?: string, limit_name: string, reason: string, count: number,
 *   missed_max: number, sampling_error: number }} KeyCount
 * @typedef {{ keys: KeyCount[], unlisted_max: number }} Ranking
 * @typedef {{ name: string, shadow: boolean, denials: Ranking, checks: Ranking }} LimitKeys
 * @typedef {{ limits: LimitKeys[] } & Coverage} TopKeys
 */

const POLL_MS = 2000;
const TIMEOUT_MS = 8000;
const ROWS_MAX = 10;
/** The longest span of the chart. */
const CHART_S = 900;
/** The page draws these rows anew at each poll. */
const LIMITS_MAX = 500;
/** The most that the node lists. Those of a load test shrink to one row. */
const KEYS_MAX = 50;
const BENCH_KEY = /rlnode-bench-|^3fff:/;
const REFUSALS = [401, 403];
const NO_LIMIT = "(bans and other refusals)";
/** No limit's name has a slash. */
const ALL_LIMITS = "/";

/** @type {Record<string, string | undefined>} */
const REASONS = {
  limit: "over the limit",
  share: "the node had used up its share",
  isolated: "the node was isolated",
  deny: "the rule denies it",
  banned: "banned",
  unmatched: "no limit matches",
  full: "the node is full",
  invalid: "ambiguous, refused",
  shadow_invalid: "ambiguous, would be refused without shadow mode",
};

/** @type {Record<string, string | undefined>} */
const EXACT_REASONS = {
  ...REASONS,
  share: "the leader did not answer within the check's wait",
  isolated: "the node heard no leader",
  full: "the table is full",
};

/** @type {Record<string, string | undefined>} */
const NO_REPORTS = {
  declined: "no report: it is embedded in a program",
  silent: "no report: it did not reply in time",
};

/**
 * `token` shows the keys, and `readToken` the rest, if the node asks for one.
 * @type {{ token: string, readToken: string, isPaused: boolean, fleet?: Fleet, keys?: TopKeys }}
 */
const state = { token: "", readToken: "", isPaused: false };
/**
 * The steps of the chart by their time. They outlast the node's process, which may know less after a restart.
 * @type {Map<number, Step>}
 */
const traffic = new Map();
const chart = new Chart(byId("chart"), byId("reading"));

// Building elements

/** @param {string} id */
function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/** @param {string} id */
function field(id) {
  return /** @type {HTMLInputElement | HTMLSelectElement} */ (byId(id));
}

/**
 * @param {string} tag
 * @param {string} className
 * @param {...(Node | string)} children
 */
function element(tag, className, ...children) {
  const made = document.createElement(tag);
  if (className) made.className = className;
  made.append(...children);
  return made;
}

/**
 * @param {string} text
 * @param {string} [className]
 */
function cell(text, className = "") {
  return element("td", className, text);
}

/**
 * @param {string[]} titles one that starts with `#` heads a column of numbers
 * @param {HTMLElement[][]} rows the last cell of a short row spans the remaining columns
 */
function table(titles, rows) {
  const heads = titles.map((title) => element("th", title.startsWith("#") ? "number" : "", title.replace("#", "")));
  for (const cells of rows) cells.at(-1)?.setAttribute("colspan", String(titles.length - cells.length + 1));
  const body = rows.map((cells) => element("tr", "", ...cells));
  return element("table", "", element("thead", "", element("tr", "", ...heads)), element("tbody", "", ...body));
}

/**
 * Replaces the content of a part. If the reader is selecting text in it, it stays, and says that it is out of date.
 * @param {string} id
 * @param {...(Node | string)} children
 */
function fill(id, ...children) {
  const part = byId(id);
  const selection = getSelection();
  const next = element("div", "", ...children);
  part.querySelector(".held")?.remove();
  // A button that stays keeps the focus.
  if (next.innerHTML === part.innerHTML) return;
  if (selection && !selection.isCollapsed && part.contains(selection.anchorNode)) {
    return part.prepend(
      element("span", "held warning", "This part has changed, and is held while you select text in it."),
    );
  }
  const focused = document.activeElement?.getAttribute("data-row");
  part.replaceChildren(...next.childNodes);
  [...part.querySelectorAll("button")].find((it) => it.dataset.row === focused)?.focus();
}

/**
 * @param {string} id
 * @param {string} className
 * @param {string} text
 */
function answer(id, className, text) {
  byId(id).className = className;
  byId(id).textContent = text;
}

// Formatting

/**
 * Shows control characters, marks of the writing direction and a space at either end as escapes.
 * @param {string} text
 */
function visible(text) {
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]|^\s|\s$/gu, (it) => `\\u{${it.codePointAt(0)?.toString(16)}}`);
}

/**
 * The node's messages put names in backticks.
 * @param {string} message
 */
function withCode(message) {
  const parts = visible(message).split("`");
  return parts.map((part, at) => (at % 2 ? element("code", "", part) : part));
}

/** @param {number} count */
function grouped(count) {
  return count.toLocaleString("en");
}

/** @param {number} ms */
function duration(ms) {
  const seconds = Math.ceil(ms / 1000);
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86400)} days`;
}

/** @param {number} bytes */
function size(bytes) {
  return bytes < 2 ** 20 ? `${Math.ceil(bytes / 2 ** 10)} KiB` : `${grouped(Math.ceil(bytes / 2 ** 20))} MiB`;
}

/** @param {string[]} names */
function listed(names) {
  const distinct = [...new Set(names)];
  return distinct.slice(0, 3).join(", ") + (distinct.length > 3 ? ` and ${distinct.length - 3} more` : "");
}

/**
 * @param {string} name
 * @param {boolean} isShadow
 */
function limitName(name, isShadow) {
  return (name || NO_LIMIT) + (isShadow ? " (shadow)" : "");
}

/** @param {KeyCount} row */
function keyText(row) {
  return row.key === undefined ? `base64: ${row.key_b64}` : visible(row.key) || "(empty)";
}

/**
 * The members of which a sum lacks all or a part.
 * @param {Coverage} sum
 */
function uncovered({ lacking, partial }) {
  return [...lacking, ...Object.keys(partial)];
}

/** @param {Coverage} sum */
function describeCoverage({ window_ms, lacking, partial }) {
  const starts = Object.entries(partial).map(([name, ms]) => `${name} ${duration(ms)} ago`);
  const earlier = starts.length ? `Without the counts from before these starts: ${listed(starts)}. ` : "";
  const hosts = lacking.length ? `Without the counts of ${listed(lacking)}. ` : "";
  return element("span", "", `The last ${duration(window_ms)}. `, element("span", "warning", hosts, earlier));
}

/**
 * Answers that nothing was found, which is good news only if the sum is whole.
 * @param {string} id
 * @param {string} text
 * @param {Coverage} sum
 */
function answerNone(id, text, sum) {
  const names = uncovered(sum);
  if (names.length) answer(id, "warning", `${text}, but unknown for ${listed(names)}`);
  else answer(id, "good", `${text} in the last ${duration(sum.window_ms)}`);
}

/** @param {Left} member */
function leftText({ ago_ms }) {
  return ago_ms === null ? "left" : `left ${duration(ago_ms)} ago`;
}

/**
 * @param {KeyCount} row
 * @param {Coverage} sum
 */
function range(row, sum) {
  const least = Math.max(row.count - row.sampling_error, 1);
  if (uncovered(sum).length) return `${grouped(least)} or more`;
  const most = row.count + row.missed_max + row.sampling_error;
  return least === most ? grouped(most) : `${grouped(least)}–${grouped(most)}`;
}

/**
 * @param {string} rule the name of a limit, or of one of its overrides
 * @param {string} reason
 */
function reasonText(rule, reason) {
  const limit = state.fleet && allLimits(state.fleet).find((it) => it.name === rule.split("/")[0]);
  return (limit?.exact ? EXACT_REASONS : REASONS)[reason] ?? reason;
}

/** @param {unknown} error */
function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}

// The answers

/** @param {Fleet} fleet */
function allLimits(fleet) {
  return [...fleet.limits, ...fleet.idle_limits];
}

/**
 * The members that have a problem of one of the `kinds`.
 * @param {Fleet} fleet
 * @param {...string} kinds
 */
function concerned(fleet, ...kinds) {
  return fleet.attention.filter((it) => kinds.includes(it.kind)).flatMap((it) => it.subjects);
}

/** @param {Fleet} fleet */
function showAnswers(fleet) {
  const gone = concerned(fleet, "missing", "absent", "forgotten", "partition");
  const count = fleet.members.filter((it) => it.state === "reachable").length;
  const expected = fleet.left.filter((it) => it.listed).map((it) => `${it.name} ${leftText(it)}`);
  if (gone.length) answer("whole", "critical", `No: see ${listed(gone)}`);
  // A node whose certificate has expired reports only that, and not the hosts that refuse it.
  else if (fleet.absent.length) answer("whole", "critical", `No: see ${fleet.node}`);
  else if (expected.length) answer("whole", "warning", `No: ${listed(expected)}`);
  else if (fleet.cluster === null) answer("whole", "good", "Yes, one standalone node");
  else answer("whole", "good", `Yes, ${count} ${count === 1 ? "member" : "members"}`);

  const differing = concerned(fleet, "version", "limits", "lists", "customers", "voters", "gateways", "reload");
  const unknown = fleet.members.filter((it) => it.no_report).map((it) => it.name);
  if (differing.length) answer("same", "critical", `No: see ${listed(differing)}`);
  else if (unknown.length) answer("same", "warning", `Unknown for ${listed(unknown)}`);
  else answer("same", "good", `Yes, ${fleet.members.find((it) => it.health)?.health?.version}`);

  const strictest = fleet.limits.find((it) => it.denied > 0 && !it.shadow);
  const more = uncovered(fleet).length ? " or more" : "";
  if (strictest) answer("strictest", "", `${limitName(strictest.name, false)}: ${grouped(strictest.denied)}${more}`);
  else answerNone("strictest", "None", fleet);
}

/** @param {Fleet} fleet */
function showAttention(fleet) {
  const items = fleet.attention.map((it) => {
    const severity = element("span", `severity ${it.severity}`, it.severity);
    const subjects = element("strong", "", it.subjects.join(", "));
    const problem = element("p", "", severity, subjects, ": ", ...withCode(it.problem));
    return element("li", "", problem, element("p", "quiet", "→ ", ...withCode(it.remedy)));
  });
  // A notice has a kind if a limit cannot work.
  const notices = fleet.notices.map(({ kind, subjects, text }) => {
    const label = element("span", kind ? "severity warning" : "severity", "notice");
    return element("li", kind ? "" : "quiet", label, listed(subjects), ": ", ...withCode(text));
  });
  const isFine = !items.length && !fleet.notices.some((it) => it.kind);
  fill("attention", ...(isFine ? [element("li", "good", "Nothing.")] : items), ...notices);
}

/** @param {Fleet} fleet */
function showLimits(fleet) {
  const limits = allLimits(fleet);
  const rows = limits.slice(0, LIMITS_MAX).map((it) => {
    // The two totals are samples, so the checks may lag behind the denials.
    const checks = Math.max(it.checks, it.denied);
    const percent = Math.floor((100 * it.denied) / checks) || "under 1";
    const denied = it.denied ? `${grouped(it.denied)} (${percent}\u00a0%)` : "0";
    const numbers = [grouped(checks), denied, grouped(it.skipped)].map((text) => cell(text, "number"));
    return [cell(limitName(it.name, it.shadow), "text"), cell(it.rate ?? "–"), ...numbers];
  });
  const more = limits.length - rows.length;
  const untracked = fleet.untracked_checks;
  fill(
    "window",
    describeCoverage(fleet),
    more ? `The table omits ${grouped(more)} quieter limits. ` : "",
    "A limit skips a check that lacks a value of its key. ",
    untracked ? `Too many limits were in use, so the table lacks ${grouped(untracked)} checks.` : "",
  );
  fill("limits", rows.length ? table(["Limit", "Rate", "#Counted", "#Denied", "#Skipped"], rows) : "No limits.");
}

/**
 * @param {Fleet} fleet
 * @param {Member} member
 */
function memberCells(fleet, { name, state, since_ms, health, no_report, last_minute }) {
  const marked = (/** @type {string} */ kind, /** @type {string} */ text, className = "") => {
    const notices = fleet.notices.map((it) => ({ ...it, severity: "warning" }));
    const found = [...fleet.attention, ...notices].find((it) => it.kind === kind && it.subjects.includes(name));
    return found ? cell(`${text} (!)`, `${className} ${found.severity}`) : cell(text, className);
  };
  const since = since_ms === null ? "" : ` for ${duration(since_ms)}`;
  const cells = [cell(name), cell(state + since, state === "reachable" ? "good" : "critical")];
  if (!health || !last_minute) return [...cells, cell(NO_REPORTS[no_report ?? ""] ?? "", "quiet")];
  const { storage, certificate_ends_s: endsS } = health;
  const rows = health.customers.reduce((sum, it) => sum + it.rows, 0);
  const isOverloaded = concerned(fleet, "overloaded").includes(name);
  const days = endsS === null ? undefined : Math.floor((endsS - fleet.at_ms / 1000) / 86400);
  return [
    ...cells,
    marked(isOverloaded ? "overloaded" : "no_checks", grouped(last_minute.checks), "number"),
    cell(grouped(last_minute.denied), "number"),
    marked("version", health.version),
    marked("limits", health.limits_digest.slice(0, 8)),
    marked("lists", health.lists_digest.slice(0, 8)),
    marked("customers", health.customers.length ? grouped(rows) : "–", "number"),
    marked("reload", health.reload_error === null ? "ok" : "failing"),
    marked("lag", `${grouped(health.lag_ms)} ms`, "number"),
    marked("storage", storage === null ? "off" : storage.error === null ? size(storage.bytes) : "failing"),
    marked("certificate", days === undefined ? "–" : days < 0 ? "expired" : `${grouped(days)} days`, "number"),
    cell(duration(health.uptime_ms), "number"),
  ];
}

/** @param {Fleet} fleet */
function showMembers(fleet) {
  const absent = fleet.absent
    .filter((it) => !it.nodes.length)
    .map((it) => [cell(it.entry), cell("absent", "critical")]);
  const left = fleet.left.map((it) => [
    cell(it.name),
    cell(leftText(it), it.listed ? "warning" : "quiet"),
    cell(it.listed ? "still in peers" : "", "quiet"),
  ]);
  const checks = ["Member", "State", "#Checks/min", "#Denied"];
  const file = ["Version", "Limits hash", "Allow/ban hash", "#Customers", "Reload"];
  const titles = [...checks, ...file, "#Lag", "Storage", "#Certificate", "#Up"];
  const rows = fleet.members.map((member) => memberCells(fleet, member));
  fill("members", table(titles, [...rows, ...absent, ...left]));
}

/** @param {Fleet} fleet */
function showVoters({ exact, at_ms }) {
  byId("exact").hidden = !exact;
  if (!exact) return;
  const lead = exact.leader === null ? "There is no leader." : `${exact.leader} decides the exact limits.`;
  const age = exact.group_started_ms && duration(Math.max(0, at_ms - exact.group_started_ms));
  fill("group", age ? `${lead} The group started ${age} ago. Stored buckets: ${grouped(exact.rows)}.` : lead);
  const rows = exact.voters.map(({ name, state, fault }) => [
    cell(name),
    cell(state, ["leader", "follower"].includes(state) ? "good" : "critical"),
    element("td", "text", ...withCode(fault ?? "")),
  ]);
  fill("voters", table(["Voter", "State", "Fault"], rows));
}

/**
 * Keeps the report of a step that has more checks, or else the newer one.
 * @param {Fleet} fleet
 */
function rememberTraffic(fleet) {
  const checks = (/** @type {Step} */ it) => it.admitted + it.denied;
  for (const step of fleet.traffic) {
    const known = traffic.get(step.at_s);
    if (!known || checks(step) >= checks(known)) traffic.set(step.at_s, step);
  }
  const lastS = fleet.traffic.at(-1)?.at_s ?? fleet.at_ms / 1000;
  // A clock that was ahead leaves steps in the future.
  for (const atS of traffic.keys()) if (atS < lastS - CHART_S || atS > lastS + 60) traffic.delete(atS);
}

function showTraffic() {
  if (!state.fleet) return;
  const all = [...traffic.values()].sort((a, b) => a.at_s - b.at_s);
  const firstS = (all.at(-1)?.at_s ?? 0) - Number(field("span").value);
  const steps = all.filter((it) => it.at_s >= firstS);
  chart.show(steps, state.fleet.step_s);
}

/**
 * Sums up the made-up callers of `rlnode bench` in one row, as `rlnode top` does.
 * @param {KeyCount[]} keys
 */
function withBenchFolded(keys) {
  const bench = keys.filter((it) => BENCH_KEY.test(it.key ?? ""));
  if (!bench.length) return keys;
  const folded = bench.reduce((sum, it) => ({
    ...sum,
    key: `(${bench.length} keys of rlnode bench)`,
    id: undefined,
    count: sum.count + it.count,
    missed_max: sum.missed_max + it.missed_max,
    sampling_error: sum.sampling_error + it.sampling_error,
  }));
  return [folded, ...keys.filter((it) => !bench.includes(it))];
}

/**
 * The keys of all `limits`, by descending count. Shadow limits come last, because they stop nobody.
 * @param {LimitKeys[]} limits
 * @param {"denials" | "checks"} ranking
 */
function ranked(limits, ranking) {
  const rows = limits.flatMap(({ name, shadow, [ranking]: { keys } }) =>
    withBenchFolded(keys).map((row) => ({ ...row, name, shadow })),
  );
  return rows.sort((a, b) => Number(a.shadow) - Number(b.shadow) || b.count - a.count);
}

/** @param {LimitKeys[]} limits */
function offerLimits(limits) {
  const select = /** @type {HTMLSelectElement} */ (field("limit"));
  if (!select.options.length) select.add(new Option("All limits", ALL_LIMITS));
  const offered = [...select.options].map((option) => option.value);
  for (const { name } of limits.filter((it) => !offered.includes(it.name))) {
    select.add(new Option(name || NO_LIMIT, name));
  }
}

function showKeys() {
  const { fleet, keys } = state;
  const hasToken = fleet?.has_admin_token ?? false;
  byId("unlock").hidden = !hasToken || keys !== undefined;
  const reuse = state.readToken ? " Leave the field empty if you signed in with it." : "";
  fill("token-label", `Keys can be secrets. Enter the admin token to see and search them.${reuse}`);
  byId("history").hidden = byId("choices").hidden = byId("keys").hidden = keys === undefined;
  if (!keys) {
    byId("keys").replaceChildren();
    answer("who", "quiet", hasToken ? "Needs the token" : "Needs rlnode top");
    const advice = "Keys can be secrets, and this node has no `[admin]` token. Run `rlnode top` on its host.";
    if (!hasToken) fill("keys-note", ...withCode(advice));
    return;
  }
  const first = ranked(keys.limits, "denials").find((it) => !it.shadow);
  if (first) answer("who", "", keyText(first));
  else answerNone("who", "Nobody", keys);

  offerLimits(keys.limits);
  const chosen = keys.limits.filter((it) => [ALL_LIMITS, it.name].includes(field("limit").value));
  const isDenials = field("ranking").value === "denials";
  const ranking = isDenials ? "denials" : "checks";
  const all = ranked(chosen, ranking);
  const rows = all
    .slice(0, ROWS_MAX)
    .map((row) => [
      element("td", "key", row.id && !row.shadow ? searchButton(row) : keyText(row)),
      cell(grouped(row.count), "number"),
      ...(isDenials ? [cell(reasonText(row.name, row.reason), "text")] : []),
      cell(limitName(row.limit_name, row.shadow), "text"),
      cell(range(row, keys), "number quiet"),
    ]);
  const titles = ["Key", ...(isDenials ? ["#Denied", "Why"] : ["#Checks"]), "Limit", "#True count"];
  fill("keys", rows.length ? table(titles, rows) : "No keys.");
  const dropped = all.slice(ROWS_MAX).map((it) => it.count + it.missed_max);
  const unlisted = Math.max(0, ...dropped, ...chosen.map((it) => it[ranking].unlisted_max));
  const note = unlisted ? `The list may lack keys with up to ${grouped(unlisted)} ${ranking}.` : "";
  fill("keys-note", describeCoverage(keys), note);
}

// Polling

/**
 * @param {string} path relative to the page, so that a proxy may serve it under a prefix
 * @param {string} token may be empty
 * @param {object} [body] makes it a POST
 */
function request(path, token, body) {
  const headers = new Headers(token ? { Authorization: `Bearer ${token}` } : {});
  if (body) headers.set("Content-Type", "application/json");
  const method = body ? "POST" : "GET";
  return fetch(path, { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(TIMEOUT_MS) });
}

async function loadFleet() {
  const { readToken } = state;
  // With the admin token, errors have the file's values. `loadKeys` reports if the node refuses that.
  const forOperator = state.keys && (await request("v1/fleet", state.token));
  const response = forOperator?.ok && state.keys ? forOperator : await request("v1/fleet", readToken);
  // The reader may have entered a token meanwhile.
  if (readToken !== state.readToken) return;
  if (REFUSALS.includes(response.status)) {
    const why = response.status === 401 ? "The node does not accept this token." : "This caller may not read.";
    return askForToken(readToken || response.status === 403 ? why : "");
  }
  if (!response.ok) throw new Error(`it answered ${response.status}`);
  const fleet = /** @type {Fleet} */ (await response.json());
  state.fleet = fleet;
  byId("sign-in").hidden = true;
  byId("fleet").hidden = false;
  fill("title", fleetTitle());
  fill("updated", `Seen from ${fleet.node} at ${clockTime(fleet.at_ms / 1000)}`);
  for (const show of [showAnswers, showAttention, showLimits, showMembers, showVoters, showKeys]) show(fleet);
  rememberTraffic(fleet);
  showTraffic();
}

function fleetTitle() {
  const name = state.fleet?.cluster ?? state.fleet?.node ?? "rlnode";
  return name === "rlnode" ? name : `rlnode · ${name}`;
}

/** @param {string} note */
function askForToken(note) {
  state.readToken = "";
  lock("");
  byId("fleet").hidden = true;
  byId("sign-in").hidden = false;
  fill("updated", "");
  fill("sign-in-note", note);
  byId("read-token").focus();
}

async function loadKeys() {
  const { token } = state;
  if (!token) return;
  const response = await request(`v1/top?count=${KEYS_MAX}`, token);
  const keys = response.ok ? /** @type {TopKeys} */ (await response.json()) : undefined;
  // The reader may have hidden the keys meanwhile.
  if (token !== state.token) return;
  if (REFUSALS.includes(response.status)) return lock("The node does not accept this token.");
  if (!keys) throw new Error(`it answered ${response.status}`);
  state.keys = keys;
  showKeys();
}

/** @param {string} note */
function lock(note) {
  state.token = "";
  state.keys = undefined;
  forgetSearch();
  showKeys();
  fill("keys-note", note);
}

async function refresh() {
  try {
    await Promise.all([loadFleet(), loadKeys()]);
    showBanner("");
  } catch (error) {
    const others = state.fleet?.members.filter((it) => it.state === "reachable" && it.name !== state.fleet?.node) ?? [];
    const advice = others.length ? ` Open the page of another node: ${listed(others.map((it) => it.name))}.` : "";
    showBanner(`The node does not answer (${messageOf(error)}). What you see is out of date.${advice}`);
  }
}

/** @param {string} failure is empty if the node has answered */
function showBanner(failure) {
  const text = failure || (state.isPaused ? "Paused. What you see may be out of date." : "");
  // A screen reader announces each change.
  if (byId("stale").textContent !== text) answer("stale", failure ? "alarm critical" : "alarm warning", text);
  byId("stale").hidden = !text;
  let mark = byId("fleet").hidden ? "sign in" : state.fleet?.attention.length;
  if (text) mark = failure ? "no answer" : "paused";
  document.title = mark ? `(${mark}) ${fleetTitle()}` : fleetTitle();
}

async function poll() {
  // The node counts each refusal as an error, so the page waits for a token.
  const mayRead = byId("sign-in").hidden || state.readToken;
  if (mayRead && !state.isPaused && (!document.hidden || !state.fleet)) await refresh();
  setTimeout(poll, POLL_MS);
}

/**
 * Empties a field, and returns its token. `fetch` throws for some characters, and no token has them.
 * @param {string} id
 * @param {(note: string) => void} refuse
 */
function takeToken(id, refuse) {
  const token = field(id).value.trim();
  field(id).value = "";
  if (/^[!-~]+$/.test(token)) return token;
  refuse(token ? "A token has only printable ASCII characters." : "Enter the token.");
  return "";
}

byId("sign-in").addEventListener("submit", async (event) => {
  event.preventDefault();
  state.readToken = takeToken("read-token", askForToken);
  if (state.readToken) await refresh();
});
byId("span").addEventListener("change", showTraffic);
byId("pause").addEventListener("click", async () => {
  state.isPaused = !state.isPaused;
  byId("pause").textContent = state.isPaused ? "Resume" : "Pause";
  if (state.isPaused) showBanner("");
  else await refresh();
});
byId("unlock").addEventListener("submit", async (event) => {
  event.preventDefault();
  state.token = !field("token").value && state.readToken ? state.readToken : takeToken("token", lock);
  if (state.token) await refresh();
  if (state.keys) byId("ranking").focus();
});
byId("lock").addEventListener("click", () => {
  lock("");
  byId("token").focus();
});
byId("choices").addEventListener("change", showKeys);
byId("search").addEventListener("submit", async (event) => {
  event.preventDefault();
  await searchDenials();
});
void poll();
