//! Gives every `rlnode` command line of the `sh` and `console` blocks to the binary's own parser.
//!
//! Each line ends in `--help` for that. The parser refuses a wrong subcommand, flag or value before
//! it gets there, and otherwise prints the help instead of running the command. A missing argument
//! goes unnoticed.

use std::mem::take;

use testkit::run;

use crate::page::Page;

/// Parses the page's command lines, and returns the error of each, if it has one.
fn check_page(page: &Page) -> Vec<Option<String>> {
    let scripts = page.blocks_in("sh").map(|block| (block, block.text.clone()));
    let sessions = page
        .blocks_in("console")
        .map(|block| (block, block.steps().into_iter().map(|step| step.command).collect()));
    let mut errors = Vec::new();
    for (block, script) in scripts.chain(sessions) {
        for arguments in rlnode_calls(&script) {
            let error = parse(&arguments).err();
            errors.push(error.map(|it| format!("{block}: `rlnode {}`: {it}", arguments.join(" "))));
        }
    }
    errors
}

fn parse(arguments: &[String]) -> Result<(), String> {
    if arguments.iter().any(|word| word == "--") {
        return Err("after `--`, `--help` would not keep the command from running".to_owned());
    }
    // A flag at the end of the line could take the first `--help` as its value.
    let words: Vec<_> = arguments.iter().map(String::as_str).chain(["--help"; 2]).collect();
    let ended = run(&words);
    if ended.code == Some(0) {
        return Ok(());
    }
    // A variable has no value here. If the parser minds, go on without the variable and its flag.
    let is_refused = |word: &String| ended.stderr.contains(&format!("invalid value '{word}'"));
    let Some(variable) = arguments.iter().position(|it| it.contains('$') && is_refused(it)) else {
        return Err(ended.stderr);
    };
    let start = if ended.stderr.contains("' for '-") { variable - 1 } else { variable };
    parse(&[&arguments[..start], &arguments[variable + 1..]].concat())
}

/// The arguments of each call of `rlnode` in a shell script.
fn rlnode_calls(script: &str) -> Vec<Vec<String>> {
    simple_commands(script).iter().flat_map(|words| calls_in(words)).collect()
}

/// Looks past keywords, assignments and the programs that run another one.
fn calls_in(words: &[String]) -> Vec<Vec<String>> {
    let Some((program, rest)) = words.split_first() else { return Vec::new() };
    let after = |position: Option<usize>| position.map_or(&[][..], |it| &rest[it + 1..]);
    let after_host =
        |skipped: usize| after((skipped..rest.len()).find(|&index| !rest[index].starts_with('-')));
    match program.as_str() {
        "if" | "then" | "else" | "while" | "until" | "do" | "!" | "exec" | "sudo" => calls_in(rest),
        "ssh" => rlnode_calls(&after_host(0).join(" ")),
        "docker" if rest.first().is_some_and(|it| it == "exec") => calls_in(after_host(1)),
        "kubectl" => calls_in(after(rest.iter().position(|word| word == "--"))),
        _ if program.contains('=') => calls_in(rest),
        _ if program.rsplit('/').next() == Some("rlnode") => {
            vec![rest.iter().take_while(|word| !word.contains(['<', '>'])).cloned().collect()]
        }
        _ => Vec::new(),
    }
}

/// Splits a script into commands, and those into words without their quotes. This is only as much
/// of the shell's grammar as the manual uses.
fn simple_commands(script: &str) -> Vec<Vec<String>> {
    let script = script.replace("\\\n", " ") + "\n";
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut letters = script.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\'' | '"' => {
                let quoted = letters.by_ref().take_while(|it| *it != letter);
                word.get_or_insert_default().extend(quoted);
            }
            '#' if word.is_none() => {
                letters.find(|it| *it == '\n');
                commands.push(take(&mut words));
            }
            ' ' => words.extend(word.take()),
            '\n' | ';' | '&' | '|' | '(' | ')' => {
                words.extend(word.take());
                commands.push(take(&mut words));
            }
            _ => word.get_or_insert_default().push(letter),
        }
    }
    commands
}

/// Guards against a parser that silently drops command lines.
const CALLS_MIN: usize = 140;

#[test]
fn every_subcommand_and_flag_exists() {
    let calls: Vec<_> = Page::all().iter().flat_map(check_page).collect();
    assert!(calls.len() >= CALLS_MIN, "{}", calls.len());
    let errors: Vec<_> = calls.into_iter().flatten().collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn finds_a_wrong_subcommand_flag_or_value() {
    for (block, error) in [
        ("sh\nrlnode statsu", "'statsu'"),
        ("sh\nrlnode key forgive ann", "'forgive'"),
        ("sh\nrlnode check / ann --op steal", "'steal'"),
        ("sh\nrlnode commit $id --price 1", "'--price'"),
        ("console\n$ rlnode status \\\n  --all\nrlnode output", "'--all'"),
    ] {
        let found = check_page(&Page::parse("a.md", &format!("```{block}\n```\n")));
        assert!(matches!(&found[..], [Some(it)] if it.contains(error)), "{block}: {found:?}");
    }
}

#[test]
fn finds_the_calls_in_a_script() {
    let script = "# rlnode isn't called here
        id=$(rlnode check 'GET /' ann | jq .) && A=1 sudo ./rlnode a > file  # nor here
        for host in b c; do ssh -n root@$host 'true && rlnode b'; done
        docker exec rlnode rlnode c; kubectl -n rlnode exec pod -- rlnode d
        systemctl restart rlnode";
    let calls: Vec<_> = rlnode_calls(script).iter().map(|words| words.join(",")).collect();
    assert_eq!(calls, ["check,GET /,ann", "a", "b", "c", "d"]);
}
