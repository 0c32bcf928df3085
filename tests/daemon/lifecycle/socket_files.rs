//! Unix socket files: conflicts, cleanup and permissions.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::process::{Command, Stdio};
use std::time::Duration;

use testkit::process::{Background, rlnode_path};
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Listener, Node, check, pause, process, wait_until};

fn config() -> Config {
    Config::of_rate("1000/h")
}

/// The entries of the node's directory, except its configuration file.
fn left_behind(fixture: &Fixture) -> Vec<String> {
    let entries = fs::read_dir(fixture.folder()).expect("the folder is there");
    let names = entries.map(|entry| entry.expect("an entry").file_name().into_string());
    names.map(|name| name.expect("text")).filter(|name| name != "cluster.toml").collect()
}

/// PR-12: stale socket files do not block a start.
#[test]
fn a_node_starts_after_a_crash() {
    let fixture = Fixture::new(&config());
    fixture.start().crash();
    assert!(fixture.socket_path().exists(), "a crash removes nothing");
    let node = fixture.start();
    for listener in Listener::ALL {
        assert!(node.client(listener).decide(&check("", "alice")).allowed, "{listener:?}");
    }
}

/// PR-12: the second node exits with an explanation, and the first keeps serving.
#[test]
fn a_second_node_cannot_take_over_a_socket() {
    let fixture = Fixture::new(&config());
    let first = fixture.start();
    first.client(Listener::Stream).decide(&check("", "alice"));
    let second = fixture.start_failing();
    assert_eq!(second.code, Some(1), "{}", second.stderr);
    assert!(second.stderr.contains("n.sock` is in use"), "{}", second.stderr);
    for (listener, left) in Listener::ALL.into_iter().zip((0..999).rev()) {
        let answer = first.client(listener).decide(&check("", "alice"));
        assert_eq!(answer.remaining, Some(left), "{listener:?}");
    }
}

/// PR-12: the node never replaces a path that is not a socket, and reports its type.
#[test]
fn files_folders_and_links_are_left_alone() {
    for extension in ["sock", "seq", "http"] {
        let fixture = Fixture::new(&config());
        let path = fixture.socket_path().with_extension(extension);
        let refuse = |what: &str| {
            let ended = fixture.start_failing();
            assert_eq!(ended.code, Some(1), "{}", ended.stderr);
            assert!(ended.stderr.contains(what), "{}", ended.stderr);
            assert!(ended.stderr.contains(&path.display().to_string()), "{}", ended.stderr);
        };
        fs::write(&path, "precious").expect("a file");
        refuse("is a file, not a socket");
        assert_eq!(fs::read(&path).expect("it is there"), b"precious");

        let file = fixture.folder().join("file");
        fs::rename(&path, &file).expect("moved");
        symlink(&file, &path).expect("a link");
        refuse("is a symbolic link, not a socket");
        assert!(path.is_symlink());
        assert_eq!(fs::read(&file).expect("it is there"), b"precious");

        fs::remove_file(&path).expect("removed");
        fs::create_dir(&path).expect("a folder");
        refuse("is a directory, not a socket");
        assert!(path.is_dir());
        assert_eq!(left_behind(&fixture).len(), 2, "{:?}", left_behind(&fixture));
    }
}

/// PR-12: two nodes race for the same socket, twenty times.
#[test]
fn exactly_one_of_two_concurrent_starts_wins() {
    let fixture = Fixture::new(&config());
    for race in 0..20 {
        let mut nodes = [(); 2].map(|()| Node::spawn_unready(fixture.clone(), fixture.command()));
        let ready = nodes.each_ref().map(Node::is_ready);
        assert_eq!(ready.iter().filter(|ready| **ready).count(), 1, "race {race}: {ready:?}");
        let loser = nodes.iter_mut().zip(ready).find_map(|(node, ready)| (!ready).then_some(node));
        let ended = loser.expect("a loser").wait(Duration::from_secs(5));
        assert_eq!(ended.code(), Some(1), "race {race}");
    }
}

/// PR-12: a clean stop leaves nothing behind.
#[test]
fn a_clean_stop_leaves_nothing_behind() {
    let fixture = Fixture::new(&config().top("storage = false"));
    let node = fixture.start();
    assert_eq!(left_behind(&fixture).len(), 3, "{:?}", left_behind(&fixture));
    node.stop();
    assert_eq!(left_behind(&fixture), Vec::<String>::new());
}

/// PR-12: a stopping node must not remove a socket that another node has since bound at its path.
#[test]
fn an_old_node_leaves_the_socket_of_the_new_one() {
    let fixture = Fixture::new(&config());
    let old = fixture.start();
    for extension in ["sock", "seq", "http"] {
        fs::remove_file(fixture.socket_path().with_extension(extension)).expect("removed by hand");
    }
    let new = fixture.start();
    old.stop();
    for listener in Listener::ALL {
        assert!(new.client(listener).decide(&check("", "alice")).allowed, "{listener:?}");
    }
}

/// The error names the address and its setting.
#[test]
fn a_port_that_is_taken_is_named() {
    let first = Node::start(&config());
    for (setting, address) in [("udp", first.udp()), ("http", first.http())] {
        let taken = Config::of_rate("1/h").listen(&format!("{setting} = \"{address}\""));
        let fixture = Fixture::new(&taken);
        let ended = fixture.start_failing();
        assert_eq!(ended.code, Some(1), "{}", ended.stderr);
        assert!(ended.stderr.contains(&address.to_string()), "{}", ended.stderr);
        assert!(ended.stderr.contains(&format!("`{setting}`")), "{}", ended.stderr);
        assert_eq!(left_behind(&fixture), Vec::<String>::new());
    }
}

/// PR-13: `unix_mode` and `unix_group` apply to every socket.
#[test]
fn mode_and_group_are_as_the_file_says_whatever_the_umask() {
    // Root may assign any group to a file. Other users may assign only their own groups.
    let groups = rustix::process::getgroups().expect("our groups");
    let own = rustix::process::getgid();
    let group = if rustix::process::geteuid().is_root() {
        12_345
    } else {
        groups.into_iter().find(|group| *group != own).unwrap_or(own).as_raw()
    };
    for umask in ["000", "077"] {
        let listen = format!("unix_mode = 0o660\nunix_group = \"{group}\"");
        let fixture = Fixture::new(&Config::of_rate("1/h").listen(&listen));
        let command = fixture.command_after(&format!("umask {umask}"));
        let node = Node::spawn(fixture, command);
        for path in [node.stream_path(), node.seqpacket_path(), node.http_path()] {
            let metadata = fs::symlink_metadata(&path).expect("a socket");
            assert!(metadata.file_type().is_socket());
            assert_eq!(metadata.mode() & 0o777, 0o660, "umask {umask}: {}", path.display());
            assert_eq!(metadata.gid(), group, "umask {umask}: {}", path.display());
        }
    }
}

/// PR-13: unless a port gives all local users the same rights, only the node's user may connect.
#[test]
fn sockets_are_private_if_the_ports_are() {
    let fixture = Fixture::new(&config().top("access.anonymous = ['read']"));
    let command = fixture.command_after("umask 000");
    let node = Node::spawn(fixture, command);
    for path in [node.stream_path(), node.seqpacket_path(), node.http_path()] {
        let mode = fs::symlink_metadata(&path).expect("a socket").mode();
        assert_eq!(mode & 0o777, 0o600, "{}", path.display());
    }
}

/// PR-13: another user retries from before the node starts, and never connects. Mode 0o666 is the
/// control: it shows that only the mode keeps the user out.
#[test]
fn another_user_never_gets_in() {
    if !rustix::process::geteuid().is_root() {
        process::skip("another_user_never_gets_in: only root can become another user");
        return;
    }
    for (mode, gets_in) in [("0o600", false), ("0o660", false), ("0o666", true)] {
        let listen = format!("unix_mode = {mode}");
        let fixture = Fixture::new(&Config::with_plenty().listen(&listen));
        fs::set_permissions(fixture.folder(), fs::Permissions::from_mode(0o755)).expect("a mode");
        // Copy the binary, because the other user may lack access to the build directory.
        let program = fixture.folder().join("rlnode");
        fs::copy(rlnode_path(), &program).expect("a copy of the program");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("a mode");
        let attempts = "while :; do \"$0\" check / alice --addr \"$1\" && exit 0; done";
        let stranger = Command::new("setpriv")
            .args(["--reuid=65534", "--regid=65534", "--clear-groups", "/bin/sh", "-c", attempts])
            .arg(&program)
            .arg(fixture.socket_path())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let mut stranger = Background(stranger.expect("setpriv is a part of util-linux"));
        let node = fixture.start();
        if gets_in {
            wait_until("the other user in", PATIENCE, || stranger.has_ended());
        } else {
            pause(Duration::from_millis(700));
            assert!(!stranger.has_ended(), "another user got in at mode {mode}");
            assert_eq!(node.metrics().sum("rlnode_checks_total", &[]), 0, "mode {mode}");
        }
    }
}
