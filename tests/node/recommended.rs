//! The limit that users start with. Its text comes from `rlnode init`, so the two cannot differ.

/// The `[[limit]]` table that `rlnode init` writes for `rate` on three hosts, under another `name`.
/// A caller may append lines to it.
///
/// It has `when_late` only if a minute refills its burst and at least 30 units.
#[track_caller]
pub(crate) fn limit(name: &str, rate: &str) -> String {
    let peers = "127.0.0.1,127.0.0.2,127.0.0.3";
    let init = testkit::run(&["init", "--limit", rate, "--peer", peers, "--output", "-"]);
    assert_eq!(init.code, Some(0), "{init:?}");
    let (_, table) = init.stdout.split_once("\n[[limit]]\n").expect("`init` writes a limit");
    let settings = table.lines().filter(|it| !it.starts_with('#') && !it.starts_with("name = "));
    let settings: Vec<_> = settings.collect();
    format!("[[limit]]\nname = \"{name}\"\n{}\n", settings.join("\n"))
}
