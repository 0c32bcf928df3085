//! The limit that users start with. Its settings come from `rlnode init`, so the two cannot differ.

/// The limit of `rlnode init` for `rate` on three hosts, as a `[[limit]]` table under another `name`.
/// It spells out what `fit_limits` chooses, so a caller may append an endpoint, or run an old release.
///
/// It has `when_late` only if a minute refills its burst and at least 30 units.
#[track_caller]
pub(crate) fn limit(name: &str, rate: &str) -> String {
    let peers = "127.0.0.1,127.0.0.2,127.0.0.3";
    let init = testkit::run(&["init", "--limit", rate, "--peer", peers, "--output", "-"]);
    assert_eq!(init.code, Some(0), "{init:?}");
    format!("[[limit]]\nname = \"{name}\"\nrate = \"{rate}\"\n{}", settings(&init.stdout))
}

/// The lines with `overdraft`, `evict` and `when_late` that the only limit of a file amounts to.
pub(crate) fn settings(file: &str) -> String {
    let host = config::HostContext {
        name: "a".into(),
        environment: client::internals::Environment::default(),
    };
    let config =
        config::parse(file.as_bytes(), "cluster.toml".as_ref(), &host).expect("a valid file");
    let rule = &config.plan.rules()[0];
    let limiter::internals::Leeway { overdraft, when_late } = rule.leeway();
    let late = if when_late == limiter::WhenLate::Allow { "when_late = \"allow\"\n" } else { "" };
    format!("overdraft = {overdraft}\nevict = {}\n{late}", rule.evicts())
}
