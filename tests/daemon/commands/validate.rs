//! `rlnode validate` checks the certificates, and warns about quotas that a stop would erase.

use std::fs;
use std::process::Command;

use testkit::{Ended, Fleet, process, run_in};

const SHORT: &str = "[[limit]]\nname = 'short'\nrate = '100/h'\n";

fn validate(fleet: &Fleet, node: &str) -> Ended {
    run_in(fleet.folder(), &["validate", "cluster.toml", "--node", node])
}

#[track_caller]
fn assert_ends(ended: &Ended, code: i32, words: &str) {
    assert!(ended.code == Some(code) && ended.stderr.contains(words), "`{words}`: {ended:?}");
}

#[test]
fn files_that_cannot_work_are_an_error_and_those_of_another_host_a_warning() {
    let fleet = Fleet::new(&["a", "b"], SHORT);
    let copy = |from, to| fs::copy(fleet.folder().join(from), fleet.folder().join(to)).unwrap();
    assert_eq!(validate(&fleet, "a").stderr, "");
    copy("a.pem", "b.pem");
    assert_ends(&validate(&fleet, "b"), 1, "issue a new certificate and key together");
    copy("a.key", "b.key");
    assert_ends(&validate(&fleet, "b"), 0, "belongs to `a`");
    fleet.run_cert(&["cert", "init", "--dir", "other"]);
    copy("other/ca.pem", "ca.pem");
    assert_ends(&validate(&fleet, "a"), 1, "no authority in");
    fs::remove_file(fleet.folder().join("a.key")).unwrap();
    assert_ends(&validate(&fleet, "a"), 0, "the certificates were not checked");
}

#[test]
fn a_certificate_for_servers_only_is_an_error() {
    let fleet = Fleet::new(&["a"], SHORT);
    fs::write(fleet.folder().join("usage"), "subjectAltName=DNS:a\nextendedKeyUsage=serverAuth\n")
        .unwrap();
    let script = "openssl req -new -key a.key -subj /CN=a | \
                  openssl x509 -req -CA ca.pem -CAkey ca.key -extfile usage -out a.pem";
    if !issue(&fleet, script) {
        return process::skip("openssl cannot issue a certificate");
    }
    assert_ends(&validate(&fleet, "a"), 1, "for servers and for clients");
}

/// Runs a `script` with openssl, and returns whether that has worked.
fn issue(fleet: &Fleet, script: &str) -> bool {
    let issued = Command::new("sh").args(["-ec", script]).current_dir(fleet.folder()).output();
    issued.expect("openssl runs").status.success()
}

#[test]
fn an_unsupported_curve_is_named_in_a_key_and_in_an_authority() {
    let fleet = Fleet::new(&["a", "b"], SHORT);
    let script = "openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-521 -out b.key
        openssl req -x509 -key b.key -subj /CN=ca -out ca.pem
        echo subjectAltName=DNS:a > names
        openssl req -new -key a.key -subj /CN=a |
        openssl x509 -req -CA ca.pem -CAkey b.key -extfile names -out a.pem";
    if !issue(&fleet, script) {
        return process::skip("openssl cannot issue a certificate");
    }
    assert_ends(&validate(&fleet, "a"), 1, "of its authority is unsupported");
    assert_ends(&validate(&fleet, "b"), 1, "not P-521");
}

#[test]
fn every_dns_name_counts_and_a_warning_lists_the_first_few() {
    let fleet = Fleet::new(&["a", "b"], SHORT);
    let script = "echo subjectAltName=DNS:a.example,DNS:x,DNS:y,DNS:a > names
        openssl req -new -key a.key -subj /CN=a |
        openssl x509 -req -CA ca.pem -CAkey ca.key -extfile names -out a.pem
        cp a.pem b.pem; cp a.key b.key";
    if !issue(&fleet, script) {
        return process::skip("openssl cannot issue a certificate");
    }
    assert_eq!(validate(&fleet, "a").stderr, "");
    assert_ends(&validate(&fleet, "b"), 0, "belongs to `a.example` or `x` or `y` or 1 more;");
}

#[test]
fn validate_and_bench_take_their_file_with_or_without_the_flag() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("x.toml"), "typo = 1\n").unwrap();
    for (command, code) in [("validate", 1), ("bench", 2)] {
        let run = |words: &[&str]| run_in(folder.path(), &[&[command], words].concat());
        assert_ends(&run(&["x.toml"]), code, "x.toml:1");
        assert_ends(&run(&["--config", "x.toml"]), code, "x.toml:1");
        assert_ends(&run(&["x.toml", "--config", "x.toml"]), 2, "cannot be used with");
    }
}
