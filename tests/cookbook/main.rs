//! Runs the examples of the cookbook, and of other pages in docs/guide.
//!
//! Each example has a configuration and a table of calls. The real limiter decides the calls, on a
//! virtual clock that the table sets. The cookbook's whole policies have their traffic in [`policies`].

mod answer;
mod call;
mod commands;
mod policies;
mod recipe;
mod site;
mod time;

use std::collections::BTreeSet;
use std::path::Path;

use limiter::{Limiter, StoreConfig};
use markers::block;

use recipe::{Recipe, Row, TABLE_HEADER, recipes};

const COOKBOOK: &str = include_str!("../../docs/guide/cookbook.md");
const ALGORITHMS: &str = include_str!("../../docs/guide/algorithms.md");
const LOCKOUTS: &str = include_str!("../../docs/guide/lockouts.md");
const LOGIN: &str = include_str!("../../docs/guide/login.md");
const PACING: &str = include_str!("../../docs/guide/pacing.md");
/// The monotonic time at which a recipe starts. Any value but 0 works.
const START_NS: u64 = 1_000_000_000_000;
/// Guards against a parser or an edit that silently drops recipes.
const RECIPES_MIN: usize = 13;

/// The cookbook without its whole policies, which have no tables.
fn cookbook_recipes() -> String {
    policies::ALL
        .iter()
        .fold(COOKBOOK.to_owned(), |page, name| page.replace(site::policy(name), ""))
}

/// Runs every recipe of a document and returns the parse errors and mismatches.
fn run_document(document: &str) -> Vec<String> {
    match recipes(document) {
        Ok(recipes) => recipes.iter().flat_map(run_recipe).collect(),
        Err(error) => vec![error],
    }
}

fn run_recipe(recipe: &Recipe<'_>) -> Vec<String> {
    let limiter = match limiter(recipe) {
        Ok(limiter) => limiter,
        Err(error) => return vec![format!("{}: {error}", recipe.title)],
    };
    let mut errors = Vec::new();
    let mut matched = BTreeSet::new();
    for row in &recipe.rows {
        if let Err(error) = run_row(&limiter, recipe, row, &mut matched) {
            errors.push(format!("line {}: {}: {error}", row.line, recipe.title));
        }
    }
    for rule in limiter.plan().rules() {
        if !matched.contains(rule.name()) {
            errors.push(format!("{}: no call matches `{}`", recipe.title, rule.name()));
        }
    }
    errors
}

fn parse_config(file: &str) -> Result<config::Config, String> {
    let environment = client::internals::Environment {
        address: None,
        runtime_directory: None,
        xdg_runtime_dir: Some("/run/user/1000".into()),
        temporary_directory: "/tmp".into(),
        user_id: 1000,
    };
    let host = config::HostContext { name: "edge-1".into(), environment };
    let parsed = config::parse(file.as_bytes(), Path::new("cluster.toml"), &host);
    parsed.map_err(|errors| errors.to_string())
}

/// Builds a limiter from the recipe's configuration.
fn limiter(recipe: &Recipe<'_>) -> Result<Limiter, String> {
    let config::Config { mut plan, limit_settings, .. } = parse_config(&recipe.file)?;
    for (limit, settings) in plan.limits().to_vec().iter().zip(limit_settings) {
        let Some(source) = settings.customers else { continue };
        let table = config::parse_customers(recipe.customers.as_bytes(), &source, limit);
        plan = plan
            .with_customers(limit.name(), table.map_err(|errors| errors.to_string())?)
            .map_err(|why| why.to_string())?;
    }
    let store = StoreConfig::new(1 << 20, [7; 16]);
    let limiter = Limiter::new(plan, store);
    limiter.set_wall(START_NS, recipe.start_unix_ns);
    Ok(limiter)
}

/// Runs the calls of one row and adds the names of the matching rules to `matched`.
fn run_row(
    limiter: &Limiter,
    recipe: &Recipe<'_>,
    row: &Row<'_>,
    matched: &mut BTreeSet<String>,
) -> Result<(), String> {
    let offset_ns = row.unix_ns.checked_sub(recipe.start_unix_ns).expect("rows are in time order");
    let request = row.call.request();
    for call in 1..=row.call.times {
        let decision = limiter
            .decide(START_NS + offset_ns, &request)
            .map_err(|error| format!("call {call}: {error}"))?;
        matched.extend(decision.details.iter().map(|verdict| verdict.limit_name.to_owned()));
        let is_last = call == row.call.times;
        row.answer.compare(&decision, is_last).map_err(|error| format!("call {call}: {error}"))?;
    }
    Ok(())
}

#[test]
fn every_cookbook_recipe_behaves_as_documented() {
    assert_eq!(run_document(&cookbook_recipes()), [""; 0]);
    let recipes = recipes(&cookbook_recipes()).map(|recipes| recipes.len());
    assert!(recipes.as_ref().is_ok_and(|number| *number >= RECIPES_MIN), "{recipes:?}");
}

#[test]
fn every_algorithm_behaves_as_documented() {
    assert_eq!(run_document(ALGORITHMS), [""; 0]);
    for algorithm in ["leaky-bucket", "fixed-window", "sliding-window", "sliding-log"] {
        let line = format!("algorithm = \"{algorithm}\"");
        assert!(ALGORITHMS.contains(&line), "{algorithm}");
    }
}

#[test]
fn the_guides_behave_as_documented() {
    let limits = block(LOGIN, "toml", "middleware");
    let rows = markers::rows(LOGIN, "calls");
    let calls: String =
        rows.iter().flat_map(|cells| ["|".into(), cells.join("|"), "|\n".into()]).collect();
    let login = format!("```toml\n{limits}```\n{TABLE_HEADER}\n|---|---|---|\n{calls}");
    for guide in [&login, include_str!("../../docs/guide/plans.md")] {
        // All steps of a guide make one recipe.
        let whole = format!("## Guide\n{}", guide.replace("\n## ", "\n").replace("\n### ", "\n"));
        assert_eq!(run_document(&whole), [""; 0]);
        assert_eq!(recipes(&whole).map(|recipes| recipes.len()), Ok(1));
    }
}

#[test]
fn the_lockouts_behave_as_documented() {
    assert_eq!(run_document(LOCKOUTS), [""; 0]);
    assert_eq!(recipes(LOCKOUTS).map(|recipes| recipes.len()), Ok(2));
}

/// The tests in [`policies`] then hold for the guide too.
#[test]
fn the_gateways_login_is_a_part_of_the_cookbooks_policy() {
    let policy = site::policy("policy-login");
    for table in block(LOGIN, "toml", "gateway").split("\n\n") {
        assert!(policy.contains(&format!("{}\n\n", table.trim_end())), "{table}");
    }
}

#[test]
fn the_pacing_examples_space_their_calls() {
    assert_eq!(run_document(PACING), [""; 0]);
    assert_eq!(recipes(PACING).map(|recipes| recipes.len()), Ok(3));
}

/// A pacer sends only an endpoint and a key, so a documented queue must not require attributes.
#[test]
fn a_pacer_can_use_every_documented_queue() {
    let mut queues = 0;
    for document in [&cookbook_recipes(), ALGORITHMS, PACING] {
        for recipe in recipes(document).expect("the document parses") {
            let limiter = limiter(&recipe).expect("the configuration is valid");
            let is_queue = |limit: &&limiter::Limit| {
                matches!(*limit.quota(), limiter::Quota::LeakyBucket { queue: true, .. })
            };
            for limit in limiter.plan().limits().iter().filter(is_queue) {
                let endpoint = limit.selector().endpoint().unwrap_or_default();
                let request = limiter::Request::check(endpoint.as_bytes(), b"partner.example");
                let peek = request.with_op(limiter::Op::Peek).with_details(true);
                let details = limiter.decide(START_NS, &peek).expect("within bounds").details;
                let own = details.iter().find(|it| it.limit_name == limit.name());
                assert!(own.is_some_and(|it| it.allowed), "{}", recipe.title);
                queues += 1;
            }
        }
    }
    assert!(queues >= 3, "{queues}");
}

const RECIPE: &str = r#"
# Cookbook
## Two at once
```toml
[[limit]]
name = "two"
rate = "2/s"
```
| at | call | answer |
|---|---|---|
| 0s | 2 × `GET / key=a` | allowed, 0 left, full in 1s |
| 400ms | `GET / key=a` | denied by `two`, again in 100ms |
| 500ms | `GET / key=a` | allowed |
"#;

#[test]
fn a_correct_recipe_passes() {
    assert_eq!(run_document(RECIPE), [""; 0]);
}

#[test]
fn finds_decisions_that_differ_from_the_recipe() {
    for (from, to, error) in [
        ("2 × `GET", "3 × `GET", "line 11: Two at once: call 3: denied"),
        ("0 left", "1 left", "call 2: 0 left, not 1"),
        ("full in 1s", "full in 2s", "call 2: full in 1000000000 ns, not 2000000000"),
        ("again in 100ms", "again in 99ms", "again in 100000000 ns, not 99000000"),
        ("denied by `two`", "allowed", "call 1: denied"),
        ("denied by `two`", "denied by `one`", "by `two`, not `one`"),
        ("| 500ms | `GET / key=a` | allowed |", "| 500ms | `GET /` | denied |", "allowed"),
        ("| 500ms |", "| 499ms |", "call 1: denied"),
        ("| allowed |", "| allowed, leaves in 1s |", "leaves in 0 ns, not 1000000000"),
        ("| allowed |", "| allowed, `two` would deny |", "`two` would allow"),
        ("| allowed |", "| allowed, for reason `limit` |", "reason `ok`, not `limit`"),
    ] {
        let found = run_document(&RECIPE.replace(from, to));
        assert!(found.len() == 1 && found[0].contains(error), "{to}: {found:?}");
    }
}

#[test]
fn finds_a_document_that_cannot_be_run() {
    for (from, to, error) in [
        ("rate = \"2/s\"", "rates = \"2/s\"", "unknown name `rates`"),
        ("name = \"two\"", "name = \"two\"\nendpoint = \"/x\"", "no call matches `two`"),
        ("```toml", "```ini", "Two at once: no configuration"),
        ("| at | call | answer |", "| at | what | answer |", "Two at once: no table of calls"),
        ("| 400ms |", "| soon |", "line 12: `soon` is not a time"),
        ("| 400ms |", "| 2026-06-01 00:00:01 |", "line 12: use dates or offsets"),
        ("| 500ms |", "| 300ms |", "line 13: the time is before the previous row"),
        ("`GET / key=a` | allowed |", "GET / | allowed |", "line 13: put the call in backticks"),
        ("`GET / key=a` | allowed |", "`GET / key=a` | perhaps |", "line 13: `perhaps`"),
        ("`GET / key=a` | allowed |", "`GET / key=a x` | allowed |", "line 13: `x` is neither"),
        ("## Two at once", "", "line 4: TOML before the first recipe"),
    ] {
        let found = run_document(&RECIPE.replace(from, to));
        assert!(found.iter().any(|found| found.contains(error)), "{to}: {found:?}");
    }
}
