//! Gives every `toml` block to `rlnode validate`.
//!
//! Most blocks are fragments. [`complete`] adds what a reader's file would already have, and
//! [`write_named_files`] the files beside it. Neither changes a setting that the block has.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use config::HostContext;
use tempfile::TempDir;
use testkit::run_in;
use toml::{Table, Value};

use crate::page::Page;

/// Validates the page's blocks in `folder`, and returns the errors.
fn check_page(page: &Page, folder: &Path) -> Vec<String> {
    let blocks = page.blocks_in("toml").filter(|block| !is_manifest(&block.text));
    blocks
        .filter_map(|block| Some(format!("{block}: {}", validate(&block.text, folder).err()?)))
        .collect()
}

/// Cargo's manifests are the only other TOML that a reader writes.
fn is_manifest(block: &str) -> bool {
    block.lines().any(|line| line == "[package]" || line == "[dependencies]")
}

fn validate(block: &str, folder: &Path) -> Result<(), String> {
    let file = complete(block)?;
    write_named_files(&parse(&file)?, folder);
    fs::write(folder.join("cluster.toml"), &file).expect("a writable folder");
    let ended = run_in(folder, &["validate", "cluster.toml", "--node", "edge-1"]);
    // Missing certificates get only a warning, because they may exist only on the hosts.
    if ended.code != Some(0) || ended.stderr.contains("were not checked") {
        return Err(format!("{}in this file:\n{file}", ended.stderr));
    }
    Ok(())
}

fn parse(text: &str) -> Result<Table, String> {
    text.parse().map_err(|error: toml::de::Error| error.to_string())
}

/// Turns a fragment into a whole file.
fn complete(block: &str) -> Result<String, String> {
    // Settings without any table continue the limit that the page has shown before.
    let has_table = block.lines().any(|line| line.starts_with('['));
    let mut file = if has_table { block.to_owned() } else { format!("{LIMIT}{block}") };
    let given = parse(&file)?;
    let is_exact = tables(&given, "limit").any(|limit| limit.contains_key("exact"));
    let has_voters = is_exact || given.contains_key("exact");
    for (table, is_needed, text) in [
        ("limit", true, LIMIT),
        ("exact", is_exact, VOTERS),
        ("cluster", has_voters, "[cluster]\n"),
        ("tls", block.contains("tls://"), TLS),
        ("listen", given.contains_key("caller"), WITHOUT_UDP),
    ] {
        if is_needed && !given.contains_key(table) {
            file.push_str(text);
        }
    }
    for (setting, value) in CLUSTER {
        if given.get("cluster").and_then(|cluster| cluster.get(setting)).is_none() {
            file = file.replace("[cluster]\n", &format!("[cluster]\n{setting} = {value}\n"));
        }
    }
    Ok(file)
}

/// The tables of the array `[[name]]`, or the one table `[name]`.
fn tables<'a>(file: &'a Table, name: &str) -> impl Iterator<Item = &'a Table> {
    let values = match file.get(name) {
        Some(Value::Array(values)) => values.as_slice(),
        Some(value) => std::slice::from_ref(value),
        None => &[],
    };
    values.iter().filter_map(Value::as_table)
}

/// Writes each token that `file` names, and each customer table with one row.
fn write_named_files(file: &Table, folder: &Path) {
    let write = |name: &str, text: &str| {
        fs::write(folder.join(name), text).expect(name);
        fs::set_permissions(folder.join(name), Permissions::from_mode(0o600)).expect(name);
    };
    for holder in tables(file, "admin").chain(tables(file, "caller")) {
        let Some(name) = holder.get("token_file").and_then(Value::as_str) else { continue };
        // Tokens must be long, and differ from each other.
        write(name, &format!("{name:0>32}"));
    }
    for limit in tables(file, "limit") {
        let Some(name) = limit.get("customers").and_then(Value::as_str) else { continue };
        let renamed = limit.get("columns");
        let header = ["key", "plan", "rate", "limit", "billing_day"]
            .map(|column| renamed.and_then(|it| it.get(column)?.as_str()).unwrap_or(column));
        write(name, &format!("{}\nann,,,,\n", header.join(",")));
    }
}

/// A folder with the certificates of nodes and callers, under the names that the manual uses.
fn folder_with_certificates() -> TempDir {
    let folder = tempfile::tempdir().expect("a temporary directory");
    for command in [
        "cert init --dir certs",
        "cert issue --dir certs --node * --node edge-1",
        "cert server --name localhost",
    ] {
        let ended = run_in(folder.path(), &command.split(' ').collect::<Vec<_>>());
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    // The authority's key file also has the cluster's secret.
    let certs = folder.path().join("certs");
    fs::copy(certs.join("ca.key"), certs.join("secret.pem")).expect("a writable folder");
    folder
}

const LIMIT: &str = "[[limit]]\nname = \"any\"\nrate = \"100/min\"\n";
const VOTERS: &str = "[exact]\nvoters = [\"edge-1\", \"edge-2\", \"edge-3\"]\ndir = \"exact\"\n";
const TLS: &str = "[tls]\ncert = \"server.crt\"\nkey = \"server.key\"\n";
const WITHOUT_UDP: &str = "[listen]\nudp = false\n";
/// The settings that every `[cluster]` needs.
const CLUSTER: [(&str, &str); 4] = [
    ("name", r#""rlnode""#),
    ("listen", r#""0.0.0.0:7401""#),
    ("peers", r#"["edge-1:7401", "edge-2:7401", "edge-3:7401"]"#),
    ("tls", r#"{ ca = "certs/ca.pem", cert = "certs/fleet.pem", key = "certs/fleet.key" }"#),
];
/// Guards against a parser that silently drops blocks.
const BLOCKS_MIN: usize = 80;

#[test]
fn every_configuration_is_valid() {
    let folder = folder_with_certificates();
    let pages = Page::all();
    let errors: Vec<_> = pages.iter().flat_map(|page| check_page(page, folder.path())).collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(pages.iter().flat_map(|page| page.blocks_in("toml")).count() >= BLOCKS_MIN);
}

/// A reader tries a file in shadow mode, and then removes those lines.
#[test]
fn every_configuration_in_shadow_mode_can_be_enforced() {
    let folder = folder_with_certificates();
    let pages = Page::all();
    let blocks = pages.iter().flat_map(|page| page.blocks_in("toml"));
    let trials = Vec::from_iter(blocks.filter(|block| block.text.contains("shadow = true")));
    assert!(!trials.is_empty());
    for block in trials {
        let enforced = block.text.replace("shadow = true", "");
        assert_eq!(validate(&enforced, folder.path()), Ok(()), "{block}");
    }
}

/// Its gateway forwards requests before its application has sent a check, and the status was critical then.
#[test]
fn the_guide_to_plans_declares_the_attributes_that_its_limits_need() {
    let page = Page::read("docs/guide/plans.md");
    let text: String = page.blocks_in("toml").map(|block| block.text.clone() + "\n").collect();
    let folder = tempfile::tempdir().expect("a temporary directory");
    write_named_files(&parse(&text).expect("the file is TOML"), folder.path());
    let file = folder.path().join("cluster.toml");
    fs::write(&file, text).expect("a writable folder");
    let environment = client::internals::Environment::default();
    let host = HostContext { name: "edge-1".into(), environment };
    let config = config::load(&file, &host).expect("the file is valid");
    let undeclared = &config.live.needs.undeclared;
    assert!(undeclared.is_empty(), "{undeclared:?}");
}

#[test]
fn finds_an_invalid_configuration() {
    let folder = folder_with_certificates();
    for (block, error) in [
        ("[memory]\nmaximum = \"1GiB\"", "`maximum`"),
        ("[cluster]\nforget_after = \"soon\"", "`soon`"),
        ("[[limit]]\nname = \"a\"\nrate = \"1/dya\"", "`dya`"),
        ("[cluster]\nsecret = \"other.pem\"", "other.pem"),
        ("[request]\nkey = \"header:X-Api-Key\"", "leaves out `key`"),
        ("key = \"{user}\"\nabsent = [\"user\"]", "never counts"),
        ("exactly = true", "`exactly`"),
        ("[listen", "parse error"),
    ] {
        let page = Page::parse("a.md", &format!("```toml\n{block}\n```\n"));
        let found = check_page(&page, folder.path()).concat();
        let message = found.split("in this file").next().unwrap();
        assert!(message.starts_with("a.md:1: ") && message.contains(error), "{block}: {found}");
    }
}
