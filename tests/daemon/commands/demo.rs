//! `rlnode demo`, with and without a terminal.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};
use testkit::process::{Background, finish_within, rlnode, rlnode_in, rlnode_path};
use testkit::{Ended, run_in, wait_until};

/// The timeout of every wait in this module.
const PATIENCE: Duration = Duration::from_secs(60);
/// The script action that ends a partition.
const RECONNECT: &str = "heal";

fn folder() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

/// Runs the demo to completion, with a longer timeout than other commands get.
#[track_caller]
fn run_long(folder: &Path, arguments: &[&str]) -> Ended {
    finish_within(rlnode_in(folder, &[&["demo"], arguments].concat()), PATIENCE)
}

#[track_caller]
fn shown(folder: &Path, arguments: &[&str]) -> String {
    let Ended { code, stdout, stderr } = run_long(folder, arguments);
    assert_eq!((code, stderr.as_str()), (Some(0), ""), "{stdout}");
    assert!(!stdout.contains('\u{1b}'), "escape codes without a terminal: {stdout:?}");
    assert_eq!(fs::read_dir(folder).expect("our folder").count(), 0, "something is left behind");
    stdout
}

/// Extracts the numbers from the first line of `text` that contains `words`.
#[track_caller]
fn numbers(text: &str, words: &str) -> Vec<u64> {
    let line = text.lines().find(|line| line.contains(words)).unwrap_or_else(|| panic!("{text}"));
    line.replace(',', "")
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|digits| digits.parse().ok())
        .collect()
}

/// The demo prints each event and its result. Independent nodes would admit 50 % more.
#[test]
fn plain_output_shows_three_nodes_enforcing_one_limit() {
    let folder = folder();
    // The gaps let the nodes detect each event on a busy machine.
    let script = &format!("1s burst, 2s cut c, 8s {RECONNECT} c, 9s lull");
    let text = shown(folder.path(), &["--plain", "--script", script]);
    for words in [
        "3 nodes in this process hold one limit: 200/s, burst 200; seed 1\n",
        "burst: 600 calls at once\n",
        " after burst: ",
        "cut C off\n",
        " after cut C: A and B hold 2/3, C 1/3\n",
        &format!("{RECONNECT} C\n"),
        &format!(" after {RECONNECT} C: A, B and C hold one limit\n"),
        "lull: the clients pause, and the bucket fills\n",
        "; A, B and C synced 3/3\n",
        "worst of all windows: ",
    ] {
        assert!(text.contains(words), "`{words}` is missing:\n{text}");
    }
    let sum = numbers(&text, "calls were admitted;");
    let [admitted, sent, .., allowance] = sum[..] else { panic!("{sum:?}") };
    assert!(allowance >= 200 + 200 * 11, "{text}");
    // A partition may overshoot by a fraction of the burst.
    assert!(admitted <= allowance + 100, "{text}");
    assert!(admitted > 200 && sent > admitted, "{text}");
    let central = numbers(&text, "an exact central limiter")[0];
    assert!(central <= allowance && central >= 200, "{text}");
    assert!(2 * admitted >= central, "{text}");
}

/// Also covers a cluster size other than the default.
#[test]
fn a_node_that_is_killed_joins_again() {
    let folder = folder();
    let script = &format!("1s kill b, 7s join b, 7.5s {RECONNECT} a");
    let text = shown(folder.path(), &["--script", script, "--members", "5", "--seed", "7"]);
    for words in [
        "5 nodes in this process hold one limit: 200/s, burst 200; seed 7\n",
        "kill B\n",
        " after kill B: A, C, D and E hold 4/5\n",
        ", B dead\n",
        "start B again\n",
        " after join B: A, B, C, D and E hold one limit\n",
        &format!("{RECONNECT} A: it is not running, or is not cut off\n"),
    ] {
        assert!(text.contains(words), "`{words}` is missing:\n{text}");
    }
}

/// `--picture` writes the named file and no other.
#[test]
fn the_picture_at_the_end_is_written_as_svg() {
    let folder = folder();
    let path = folder.path().join("demo.svg");
    let file = path.to_str().expect("text");
    let ended = run_long(folder.path(), &["--seconds", "2", "--picture", file]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let svg = fs::read_to_string(&path).expect("the picture");
    assert!(svg.starts_with("<svg ") && svg.contains(">200/s</text>"), "{svg}");
    let nowhere = folder.path().join("no/demo.svg");
    let file = nowhere.to_str().expect("text");
    let ended = run_long(folder.path(), &["--seconds", "1", "--picture", file]);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.stderr.contains("the picture cannot be written to `"), "{}", ended.stderr);
    assert_eq!(fs::read_dir(folder.path()).expect("our folder").count(), 1);
}

#[test]
fn invalid_arguments_are_refused_before_the_demo_starts() {
    let folder = folder();
    let cases = [
        (["--script", "4s cut z"], "step 1 of the script, `4s cut z`: there is no node `z`"),
        (["--members", "6"], "give a number from 2 to 5"),
        (["--seconds", "0"], "0 is not in 1..=3600"),
    ];
    for (arguments, words) in cases {
        let ended = run_in(folder.path(), &[&["demo"], &arguments[..]].concat());
        assert_eq!((ended.code, ended.stdout.as_str()), (Some(2), ""), "{ended:?}");
        assert!(ended.stderr.contains(words), "{}", ended.stderr);
    }
}

/// A script whose only event shows that the load has started, and the word that this event prints.
const BEGUN: [&str; 2] = ["--script", "50ms lull"];
const BEGUN_WORD: &str = "lull:";

/// A demo that runs on its own pseudo-terminal.
struct TerminalDemo {
    child: Background,
    master: File,
    slave: File,
    seen: Arc<Mutex<Vec<u8>>>,
}

impl TerminalDemo {
    fn start(folder: &Path, arguments: &[&str]) -> Self {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
        grantpt(&master).expect("it is ours");
        unlockpt(&master).expect("it is ours");
        let name = ptsname(&master, Vec::new()).expect("it has a name");
        let name = std::ffi::OsStr::from_bytes(name.as_bytes());
        let slave = OpenOptions::new().read(true).write(true).open(name).expect("it can be opened");
        let size = Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&slave, size).expect("it has a size");
        let end = || Stdio::from(slave.try_clone().expect("a second descriptor"));
        let mut command = rlnode(&["demo"]);
        command.args(arguments).env("TMPDIR", folder).env("TERM", "xterm-256color");
        let child: Child = command
            .stdin(end())
            .stdout(end())
            .stderr(end())
            .spawn()
            .unwrap_or_else(|error| panic!("{}: {error}", rlnode_path()));
        let master = File::from(master);
        let seen = Arc::new(Mutex::new(Vec::new()));
        let (mut reader, into) =
            (master.try_clone().expect("a second descriptor"), Arc::clone(&seen));
        // The read fails once the last descriptor of the other end closes.
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = reader.read(&mut bytes) {
                into.lock().extend_from_slice(&bytes[..count]);
            }
        });
        Self { child: Background(child), master, slave, seen }
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.seen.lock()).into_owned()
    }

    /// Waits until the demo draws `word`. It redraws only changed cells, so a phrase may arrive in
    /// pieces.
    #[track_caller]
    fn wait_for_word(&self, word: &str) {
        let what = format!("`{word}` at the terminal");
        wait_until(&what, PATIENCE, || self.text().contains(word));
    }

    fn press(&mut self, keys: &str) {
        self.master.write_all(keys.as_bytes()).expect("the terminal takes keys");
    }

    fn is_raw(&self) -> bool {
        let modes = tcgetattr(&self.slave).expect("it is a terminal").local_modes;
        !modes.intersects(LocalModes::ECHO | LocalModes::ICANON)
    }

    /// Waits for the demo to exit, and asserts that it restored the terminal and then printed the
    /// summary.
    #[track_caller]
    fn expect_end(mut self) {
        let mut code = None;
        wait_until("the demo to exit", PATIENCE, || {
            code = self.child.0.try_wait().expect("a child can be waited for");
            code.is_some()
        });
        assert_eq!(code.and_then(|status| status.code()), Some(0), "{}", self.text());
        self.wait_for_word("for the peers' acknowledgement");
        assert!(!self.is_raw(), "the terminal was not restored");
        let text = self.text();
        let (begun, ended) = (text.rfind("\u{1b}[?1049h"), text.rfind("\u{1b}[?1049l"));
        assert!(begun.is_some() && begun < ended, "the screen was not restored: {text:?}");
        assert!(text.rfind("\u{1b}[?25l") < text.rfind("\u{1b}[?25h"), "the cursor is hidden");
        let summary = text.find("calls were admitted");
        assert!(summary > ended, "the summary is on the alternate screen");
    }
}

#[test]
fn key_presses_control_the_demo() {
    let folder = folder();
    let mut demo = TerminalDemo::start(folder.path(), &BEGUN);
    demo.wait_for_word("\u{1b}[?1049h");
    demo.wait_for_word(BEGUN_WORD);
    assert!(demo.is_raw());
    demo.press("1c");
    demo.wait_for_word("off");
    // `split` replaces `synced`, so its first letter is not redrawn.
    demo.wait_for_word("plit");
    demo.press("q");
    demo.expect_end();
    assert_eq!(fs::read_dir(folder.path()).expect("our folder").count(), 0);
}

/// Covers signals and Ctrl-C, which is an ordinary key in raw mode.
#[test]
fn the_terminal_is_restored_on_every_exit() {
    let folder = folder();
    let mut demo = TerminalDemo::start(folder.path(), &BEGUN);
    demo.wait_for_word(BEGUN_WORD);
    demo.press("\u{3}");
    demo.expect_end();
    for signal in [Signal::TERM, Signal::INT, Signal::HUP] {
        let demo = TerminalDemo::start(folder.path(), &BEGUN);
        demo.wait_for_word(BEGUN_WORD);
        kill_process(Pid::from_child(&demo.child.0), signal).expect("the process is ours");
        demo.expect_end();
    }
    assert_eq!(fs::read_dir(folder.path()).expect("our folder").count(), 0);
}
