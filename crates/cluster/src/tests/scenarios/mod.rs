//! Runs the scripts in `testdata`, each of which shows the harm that a rule of the shares prevents.
//! The README there describes their language.

mod clients;
mod figures;
mod line;
mod setup;
mod stage;
mod upkeep;

use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::{fs, thread};

use self::line::Line;
use self::stage::Stage;

#[test]
fn every_scenario_meets_its_expectations() {
    let paths: Vec<PathBuf> = match variable("RLNODE_SCENARIOS") {
        Some(names) => names.split(',').map(script_named).collect(),
        None => files_in(&testdata(), "txt"),
    };
    let rewrites = variable("RLNODE_REWRITE").is_some();
    // Alone on one thread, this test would outlast all others of the crate.
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let report: String = thread::scope(|scope| {
        let mut parts = Vec::new();
        for first in 0..threads {
            let paths = paths.iter().skip(first).step_by(threads);
            parts.push(scope.spawn(move || paths.map(|path| play_file(path, rewrites)).collect()));
        }
        parts.into_iter().map(|part| -> String { part.join().unwrap() }).collect()
    });
    assert!(report.is_empty(), "{report}");
}

/// Returns a line for each unmet expectation of the script, unless it `rewrites` them.
fn play_file(path: &Path, rewrites: bool) -> String {
    let name = path.strip_prefix(testdata()).unwrap().display();
    let played = play(&fs::read_to_string(path).unwrap());
    if rewrites {
        fs::write(path, played.rewritten).unwrap();
        return String::new();
    }
    played.unmet.iter().map(|it| format!("unmet: {name}:{it}\n")).collect()
}

#[test]
fn reports_and_rewrites_only_the_unmet_expectations() {
    let head = "members 2\nlimit 10/1h\ncheck a 3\nexpect passed <= 5\n";
    let played = play(&format!("{head}expect passed >= 4\n"));
    assert_eq!(played.unmet, ["5: expect passed >= 4, but it is 3"]);
    assert_eq!(played.rewritten, format!("{head}expect passed >= 3\n"));
}

#[test]
#[should_panic(expected = "`check a cots=2`: cannot understand `cots=2`")]
fn refuses_a_misspelt_option() {
    play("members 2\nlimit 10/1h\ncheck a cots=2\n");
}

#[test]
#[should_panic(expected = "`typo: expect denied = 0` covers no answered request")]
fn refuses_an_expectation_that_covers_no_request() {
    play("members 2\nlimit 10/1h\nquiet: check a\ntypo: expect denied = 0\n");
}

#[test]
#[should_panic(expected = "`quiet: expect batches = 0`: a figure of nodes takes no name")]
fn refuses_a_name_before_a_figure_of_nodes() {
    play("members 2\nlimit 10/1h\nquiet: check a\nquiet: expect batches = 0\n");
}

#[test]
#[should_panic(expected = "0 scripts have the name `rank`")]
fn refuses_an_unknown_scenario() {
    script_named("rank");
}

#[derive(Default)]
struct PlayedScript {
    unmet: Vec<String>,
    /// The script, with the measured figure in each unmet expectation.
    rewritten: String,
}

fn play(script: &str) -> PlayedScript {
    let lines_of = |command| {
        script.lines().filter_map(Line::parse).filter(move |line| line.command == command)
    };
    let members = lines_of("members").next().expect("a script has a line `members`");
    let mut stage = Stage::new(members, lines_of("limit"));
    let mut played = PlayedScript::default();
    for (number, text) in (1..).zip(script.lines()) {
        let mut rewritten = text.to_owned();
        if let Some(line) = Line::parse(text) {
            match line.command {
                "members" | "limit" => {}
                "expect" => {
                    if let Err(figure) = stage.expect(line) {
                        played.unmet.push(format!("{number}: {text}, but it is {figure}"));
                        rewritten = format!("{} {figure}", text.rsplit_once(' ').unwrap().0);
                    }
                }
                _ => stage.perform(line),
            }
        }
        played.rewritten += &(rewritten + "\n");
    }
    played
}

fn testdata() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata")
}

fn script_named(name: &str) -> PathBuf {
    let mut paths = files_in(&testdata(), "txt");
    paths.retain(|path| path.file_stem().is_some_and(|it| it == name));
    assert_eq!(paths.len(), 1, "{} scripts have the name `{name}`", paths.len());
    paths.remove(0)
}

/// Lists the files with `extension` below `folder`, except those in a folder `tests`.
fn files_in(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() && !path.ends_with("tests") {
            files.extend(files_in(&path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            files.push(path);
        }
    }
    files.sort();
    files
}

#[expect(clippy::disallowed_methods, reason = "a test has no other way to take an argument")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}
