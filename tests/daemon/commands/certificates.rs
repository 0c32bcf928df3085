//! `rlnode cert`: creating an authority and issuing node certificates.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use testkit::{Ended, run, run_in};

fn folder() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

fn text_of(folder: &Path, file: &str) -> String {
    fs::read_to_string(folder.join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn mode_of(folder: &Path, file: &str) -> u32 {
    let metadata = fs::metadata(folder.join(file));
    metadata.unwrap_or_else(|error| panic!("{file}: {error}")).permissions().mode() & 0o777
}

/// Extracts the base64 cluster secret from a key file.
fn secret_of(folder: &Path, file: &str) -> String {
    let text = text_of(folder, file);
    let after = text.split_once("-----BEGIN RLNODE SECRET-----\n").expect("a secret").1;
    after.split_once("\n-----END RLNODE SECRET-----").expect("its end").0.to_owned()
}

#[track_caller]
fn run_ok(folder: &Path, arguments: &[&str]) -> String {
    let Ended { code, stdout, stderr } = run_in(folder, arguments);
    assert_eq!((code, stderr.as_str()), (Some(0), ""));
    stdout
}

#[track_caller]
fn run_refused(folder: &Path, arguments: &[&str]) -> String {
    let Ended { code, stdout, stderr } = run_in(folder, arguments);
    assert_eq!((code, stdout.as_str()), (Some(1), ""), "{stderr}");
    stderr
}

/// `init` and `issue` create all files for three nodes in the current directory.
#[test]
fn two_commands_make_the_files_of_a_cluster() {
    let folder = folder();
    let folder = folder.path();
    let output = run_ok(folder, &["cert", "init"]);
    assert!(output.contains("ca.pem: the authority") && output.contains("ca.key: "), "{output}");
    let output =
        run_ok(folder, &["cert", "issue", "--node", "a", "--node", "b.example", "--node", "c"]);
    assert!(output.contains("b.example.pem, b.example.key: for the node `b.example`"), "{output}");

    let secret = secret_of(folder, "ca.key");
    // Sixteen bytes in base64.
    assert_eq!(secret.len(), 24, "{secret}");
    for node in ["a", "b.example", "c"] {
        assert_eq!(mode_of(folder, &format!("{node}.key")), 0o600);
        assert_eq!(secret_of(folder, &format!("{node}.key")), secret);
        let certificate = text_of(folder, &format!("{node}.pem"));
        assert!(certificate.starts_with("-----BEGIN CERTIFICATE-----\n"), "{certificate}");
    }
    assert_eq!(mode_of(folder, "ca.key"), 0o600);
    let another = self::folder();
    run_ok(another.path(), &["cert", "init"]);
    assert_ne!(secret_of(another.path(), "ca.key"), secret, "two clusters have two secrets");
}

/// `--dir` creates a private directory, and `--node '*'` issues one certificate for all nodes.
#[test]
fn a_fleet_may_share_a_certificate() {
    let folder = folder();
    let dir = folder.path().join("deep/certs");
    let dir = dir.to_str().expect("text");
    run_ok(folder.path(), &["cert", "init", "--dir", dir]);
    assert_eq!(mode_of(folder.path(), "deep/certs"), 0o700);
    let output =
        run_ok(folder.path(), &["cert", "issue", "--node", "*", "--dir", dir, "--days", "30"]);
    assert!(output.contains("fleet.key: for any node name, for 30 days"), "{output}");
    assert_eq!(mode_of(Path::new(dir), "fleet.key"), 0o600);
}

#[test]
fn existing_files_are_replaced_only_with_force() {
    let folder = folder();
    let folder = folder.path();
    run_ok(folder, &["cert", "init"]);
    run_ok(folder, &["cert", "issue", "--node", "a"]);
    let (authority, key) = (text_of(folder, "ca.key"), text_of(folder, "a.key"));

    let output = run_refused(folder, &["cert", "init"]);
    assert!(output.contains("`ca.pem` already exists; move it away, or give --force"), "{output}");
    // If one node's file exists, the command writes no files for the other nodes either.
    let output = run_refused(folder, &["cert", "issue", "--node", "z", "--node", "a"]);
    assert!(output.contains("`a.pem` already exists"), "{output}");
    assert!(!folder.join("z.pem").exists() && !folder.join("z.key").exists());
    fs::remove_file(folder.join("a.pem")).expect("a writable file");
    let output = run_refused(folder, &["cert", "issue", "--node", "a"]);
    assert!(output.contains("`a.key` already exists"), "{output}");
    assert_eq!((text_of(folder, "ca.key"), text_of(folder, "a.key")), (authority, key.clone()));

    fs::set_permissions(folder.join("a.key"), PermissionsExt::from_mode(0o644)).expect("chmod");
    run_ok(folder, &["cert", "issue", "--node", "a", "--force"]);
    assert_ne!(text_of(folder, "a.key"), key);
    assert_eq!(mode_of(folder, "a.key"), 0o600);
    assert_eq!(fs::read_dir(folder).expect("a folder").count(), 4, "no temporary file remains");
}

#[test]
fn errors_explain_what_to_do() {
    let folder = folder();
    let folder = folder.path();
    let output = run_refused(folder, &["cert", "issue", "--node", "a"]);
    assert!(output.contains("there is no `ca.pem`; make the authority with `rlnode cert init`"));
    run_ok(folder, &["cert", "init"]);
    let cases = [
        ("a/b", "`a/b` is not a valid node name"),
        ("", "`` is not a valid node name"),
        ("..", "is not a valid node name"),
        ("ca", "a node `ca` would overwrite the files of the authority"),
        ("fleet", "a node `fleet` would overwrite the files of `--node '*'`"),
    ];
    for (name, want) in cases {
        let output = run_refused(folder, &["cert", "issue", "--node", name]);
        assert!(output.contains(want), "{output}");
    }
    let output = run_refused(folder, &["cert", "issue", "--node", "a", "--node", "a"]);
    assert!(output.contains("`--node a` is given twice"), "{output}");

    fs::write(folder.join("ca.key"), "no key\n").expect("a writable file");
    let output = run_refused(folder, &["cert", "issue", "--node", "a"]);
    assert!(output.contains("`ca.key` cannot be used: it contains no private key"), "{output}");
    assert!(!folder.join("a.pem").exists());

    for wrong in [
        &["cert"][..],
        &["cert", "issue"],
        &["cert", "issue", "--node", "a", "--days", "0"],
        &["cert", "issue", "--node", "a", "--days", "3651"],
    ] {
        assert_eq!(run(wrong).code, Some(2), "{wrong:?}");
    }
}
