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
    assert_ends(&validate(&fleet, "b"), 0, "belongs to another node");
    fleet.run_cert(&["cert", "init", "--dir", "other"]);
    copy("other/ca.pem", "ca.pem");
    assert_ends(&validate(&fleet, "a"), 1, "no authority in");
    fs::remove_file(fleet.folder().join("a.key")).unwrap();
    assert_ends(&validate(&fleet, "a"), 0, "the certificates were not checked");
}

#[test]
fn a_daily_or_monthly_limit_without_storage_gets_a_warning() {
    let fleet = Fleet::new(&["a"], SHORT);
    for quota in ["rate = '9/day'", "algorithm = 'fixed-window'\nlimit = '9 per calendar-month'"] {
        let limits = format!("{SHORT}[[limit]]\nname = 'long'\n{quota}\n");
        fleet.write("name = 'test'", &limits);
        assert_ends(&validate(&fleet, "a"), 0, "the limit `long` counts for a day or more");
        fleet.write("name = 'test'", &format!("[storage]\ndir = 'usage'\n{limits}"));
        assert!(!validate(&fleet, "a").stderr.contains("[storage]"));
    }
}

#[test]
fn a_certificate_for_servers_only_is_an_error() {
    let fleet = Fleet::new(&["a"], SHORT);
    fs::write(fleet.folder().join("usage"), "subjectAltName=DNS:a\nextendedKeyUsage=serverAuth\n")
        .unwrap();
    let script = "openssl req -new -key a.key -subj /CN=a | \
                  openssl x509 -req -CA ca.pem -CAkey ca.key -extfile usage -out a.pem";
    let issued = Command::new("sh").args(["-c", script]).current_dir(fleet.folder()).output();
    if !issued.unwrap().status.success() {
        return process::skip("openssl cannot issue a certificate");
    }
    assert_ends(&validate(&fleet, "a"), 1, "for servers and for clients");
}
