//! A node activates new certificates, keys and tokens, in a reload or by itself, and drops no link.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use serving::host::certificate::Authority;
use serving::host::clock::unix_s;
use testkit::fleet::{HUNDRED_PER_HOUR, await_connected};
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Config, Ended, Fleet, Listener, Node, run, run_in, wait_until};

use crate::lifecycle::restart_load::{start_fleet, under_load};

fn command(node: &Node, command: &str) -> Ended {
    let ended = run(&[command, "--addr", &node.http_path().to_string_lossy()]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended
}

#[track_caller]
fn reload(node: &Node) {
    assert_eq!(command(node, "reload").stderr, "");
}

/// Gives the member `name` a certificate for a year, of which `days_left` remain.
pub(super) fn age_certificate(fleet: &Fleet, name: &str, days_left: i64) {
    let read = |file: &str| fs::read_to_string(fleet.folder().join(file)).expect("a file");
    let authority = Authority::read(&read("ca.pem"), &read("ca.key")).expect("an authority");
    let issued_s = unix_s() - (365 - days_left) * 86_400;
    let aged = authority.renew(name, &read(&format!("{name}.key")), issued_s, 365);
    fs::write(fleet.folder().join(format!("{name}.pem")), aged.expect("it is signed"))
        .expect("a file");
}

fn days_left(node: &Node) -> u64 {
    let ends_s = node.metrics().sum("rlnode_cluster_certificate_end_time_seconds", &[]);
    (ends_s + 3_600 - unix_ms() / 1_000) / 86_400
}

#[test]
fn certificates_and_the_authority_are_replaced_under_load_without_a_split_or_a_deferral() {
    let (fleet, mut nodes) = start_fleet();
    let file = |name: &str| fleet.folder().join(name);
    let read = |name: &str| fs::read_to_string(file(name)).expect("a file");
    let counts =
        |node: &Node| ["splits", "joins", "held_total"].map(|it| node.cluster()[it].clone());
    under_load(&mut nodes, 1_000, |nodes| {
        let before: Vec<_> = nodes.iter().map(counts).collect();
        let key = read("a.key");
        fleet.run_cert(&["cert", "renew", "--days", "700"]);
        nodes.iter().for_each(reload);
        assert_eq!((days_left(&nodes[0]), days_left(&nodes[2]), read("a.key")), (700, 700, key));

        // A new authority with the old secret, as in docs/operate/procedures.md.
        let (old_authority, old_key) = (read("ca.pem"), read("ca.key"));
        fleet.run_cert(&["cert", "init", "--force"]);
        let (new_authority, new_key) = (read("ca.pem"), read("ca.key"));
        let secret_at = |key: &str| key.find("-----BEGIN RLNODE SECRET").expect("a secret");
        let key = [&new_key[..secret_at(&new_key)], &old_key[secret_at(&old_key)..]].concat();
        fs::write(file("ca.key"), key).expect("a file");
        fs::write(file("ca.pem"), format!("{new_authority}{old_authority}")).expect("a file");
        nodes.iter().for_each(reload);
        fleet.run_cert(&["cert", "issue", "--force", "--node", "a", "--node", "b", "--node", "c"]);
        nodes.iter().for_each(reload);
        fs::write(file("ca.pem"), new_authority).expect("a file");
        nodes.iter().for_each(reload);
        assert_eq!(nodes.iter().map(counts).collect::<Vec<_>>(), before);
    });
    // A node that knows only the new authority links, so both sides of TLS use the new files.
    let restarted = fleet.spawn_after(nodes.remove(0), Node::crash).await_ready();
    nodes.push(restarted);
    await_connected(&nodes);
}

/// The node kept its certificate until a reload, and its cluster split when that expired.
#[test]
fn a_member_notices_new_files_and_keeps_the_previous_ones_while_they_are_unusable() {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    let node = fleet.spawn("a");
    assert!(node.log().wait_for("listening for peers", PATIENCE));
    let file = |name: &str| fleet.folder().join(name);
    let await_days =
        |days| wait_until("the new certificate", PATIENCE, || days_left(&node) == days);
    let await_faults = |count| {
        wait_until("the metric", PATIENCE, || {
            node.metrics().sum("rlnode_credentials_not_renewed", &[]) == count
        });
    };
    age_certificate(&fleet, "a", 100);
    await_days(100);

    let [certificate, other_key] = ["a.pem", "b.key"].map(|it| fs::read(file(it)).expect("a file"));
    for (name, bytes, why) in [
        ("a.pem", &certificate[..200], "no complete `CERTIFICATE`"),
        ("a.key", &other_key[..], "cannot be used"),
        ("ca.pem", &[][..], "ca.pem`: has no complete"),
    ] {
        let own = fs::read(file(name)).expect("a file");
        fs::write(file(name), bytes).expect("a file");
        assert!(node.log().wait_for(why, PATIENCE), "{why}");
        await_faults(1);
        assert!(command(&node, "status").stdout.contains(why), "{why}");
        assert_eq!(days_left(&node), 100);
        fs::write(file(name), own).expect("a file");
        await_faults(0);
    }
}

/// The kubelet replaces all files of a secret at once, by renaming a link to their folder.
#[test]
fn new_links_use_the_files_behind_a_swapped_symlink() {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    let file = |name: &str| fleet.folder().join(name);
    let read = |name: &str| fs::read_to_string(file(name)).expect("a file");
    // The new files have another authority, so `b` can link only if `a` uses all of them.
    fleet.run_cert(&["cert", "init", "--dir", "new"]);
    let [old_key, new_key] = ["ca.key", "new/ca.key"].map(read);
    let secret_at = |key: &str| key.find("-----BEGIN RLNODE SECRET").expect("a secret");
    let key = [&new_key[..secret_at(&new_key)], &old_key[secret_at(&old_key)..]].concat();
    fs::write(file("new/ca.key"), key).expect("a file");
    fleet.run_cert(&["cert", "issue", "--dir", "new", "--node", "a", "--node", "b", "--days", "9"]);
    fs::create_dir(file("old")).expect("a folder");
    symlink("old", file("..data")).expect("a link");
    for name in ["ca.pem", "a.pem", "a.key", "b.pem", "b.key"] {
        fs::rename(file(name), file("old").join(name)).expect("a file");
        symlink(format!("..data/{name}"), file(name)).expect("a link");
    }
    let node = fleet.spawn("a");
    assert!(node.log().wait_for("listening for peers", PATIENCE));

    symlink("new", file("..next")).expect("a link");
    fs::rename(file("..next"), file("..data")).expect("a link");
    wait_until("the new certificate", PATIENCE, || days_left(&node) == 9);
    await_connected(&[node, fleet.spawn("b").await_ready()]);
}

#[test]
fn status_and_log_warn_before_a_certificate_expires() {
    let fleet = Fleet::new(&["a"], HUNDRED_PER_HOUR);
    age_certificate(&fleet, "a", 20);
    let node = fleet.spawn("a").await_ready();
    let warning = "the certificate of this node expires in ";
    assert!(node.log().wait_for(warning, PATIENCE));
    assert!(command(&node, "status").stdout.contains(warning));
    fleet.run_cert(&["cert", "renew", "--days", "7"]);
    reload(&node);
    assert!(!command(&node, "status").stdout.contains(warning));
    assert_eq!(days_left(&node), 7);
}

#[test]
fn unusable_files_leave_the_previous_credentials_active() {
    let (fleet, other) = (Fleet::new(&["a", "b"], HUNDRED_PER_HOUR), Fleet::new(&["a"], ""));
    let node = fleet.spawn("a");
    assert!(node.log().wait_for("listening for peers", PATIENCE));
    let read = |fleet: &Fleet, name: &str| fs::read(fleet.folder().join(name)).expect("a file");
    let own = ["a.pem", "a.key", "ca.pem"].map(|name| (name, read(&fleet, name)));
    let of = |fleet, names: &[(&'static str, &str)]| {
        names.iter().map(|(to, from)| (*to, read(fleet, from))).collect::<Vec<_>>()
    };
    for (files, why) in [
        (vec![("a.pem", b"half a file".to_vec())], "no complete `CERTIFICATE`"),
        (of(&fleet, &[("a.key", "b.key")]), "cannot be used"),
        (of(&fleet, &[("a.pem", "b.pem"), ("a.key", "b.key")]), "belongs to `b`"),
        (of(&other, &[("ca.pem", "ca.pem")]), "no authority in the file"),
        (of(&other, &[("a.pem", "a.pem"), ("a.key", "a.key")]), "secret has changed"),
    ] {
        for (name, bytes) in own.iter().chain(&files) {
            fs::write(fleet.folder().join(name), bytes).expect("a file");
        }
        assert!(command(&node, "reload").stderr.contains(why), "{why}");
        assert!(command(&node, "status").stdout.contains(why), "{why}");
        assert_eq!(node.metrics().sum("rlnode_credentials_not_renewed", &[]), 1);
    }
    await_connected(&[node, fleet.spawn("b").await_ready()]);
}

#[test]
fn a_cut_authority_holds_up_no_certificate_but_a_future_one_waits() {
    let fleet = Fleet::new(&["a"], HUNDRED_PER_HOUR);
    let node = fleet.spawn("a").await_ready();
    age_certificate(&fleet, "a", 400);
    assert!(command(&node, "reload").stderr.contains("must be valid now"));
    assert_eq!(days_left(&node), 365);
    age_certificate(&fleet, "a", 100);
    fs::write(fleet.folder().join("ca.pem"), "-----BEGIN CERT").expect("a file");
    assert!(command(&node, "reload").stderr.contains("ca.pem"));
    assert_eq!(days_left(&node), 100);
}

#[test]
fn renewing_changes_nothing_unless_every_key_is_usable() {
    let (fleet, other) = (Fleet::new(&["a", "b"], ""), Fleet::new(&["b"], ""));
    let certificate = || fs::read(fleet.folder().join("a.pem")).expect("a file");
    let before = certificate();
    fs::copy(other.folder().join("b.key"), fleet.folder().join("b.key")).expect("a file");
    for (nodes, why) in [(&[][..], "another secret"), (&["--node", "a", "--node", "c"], "c.key")] {
        let ended = run_in(fleet.folder(), &[&["cert", "renew"], nodes].concat());
        assert!(ended.code == Some(1) && ended.stderr.contains(why), "{ended:?}");
        assert_eq!(certificate(), before);
    }
}

#[test]
fn a_token_can_be_added_replaced_and_removed() {
    let node = Node::start(&Config::with_plenty());
    let (file, plain) = (node.fixture().config_path(), Config::with_plenty().text());
    let write_token = |folder: &Path, token: &str| {
        fs::write(folder.join("token"), token).expect("a file");
        fs::set_permissions(folder.join("token"), PermissionsExt::from_mode(0o600))
            .expect("a file");
    };
    let tokens = ["first-0123456789abcdef", "second-0123456789abcdef"];
    let accepted = || {
        tokens.map(|token| {
            let header = [("Authorization", &*format!("Bearer {token}"))];
            node.client(Listener::Http).http().request("GET", "/v1/keys/bans", &header, b"").status
                == 200
        })
    };
    write_token(node.fixture().folder(), tokens[0]);
    fs::write(&file, format!("{plain}[admin]\ntoken_file = \"token\"\n")).expect("a file");
    reload(&node);
    assert_eq!(accepted(), [true, false]);
    write_token(node.fixture().folder(), tokens[1]);
    reload(&node);
    assert_eq!(accepted(), [false, true]);
    write_token(node.fixture().folder(), "short");
    assert!(command(&node, "reload").stderr.contains("keeping the previous credentials"));
    assert_eq!(accepted(), [false, true]);
    fs::write(&file, plain).expect("a file");
    reload(&node);
    assert_eq!(accepted(), [false, false]);
}
