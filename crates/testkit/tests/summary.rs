//! Ends `cargo test --workspace` with a list of what it has left out.
#![expect(clippy::print_stdout, reason = "the summary is this program's only job")]

const OTHER_SUITES: &str = "\
These commands run the other tests, which CONTRIBUTING.md describes:
  scripts/clients              with real gateways and clients; needs nginx, HAProxy, Caddy and more
  scripts/gate python node go  the clients in these languages
  scripts/gate docs            the examples in the crates' documentation
  scripts/upgrade              beside the last release
  scripts/long NAME            those that take minutes";

fn main() {
    let left_out = testkit::left_out::take();
    // Tools parse the list of tests.
    if std::env::args().any(|argument| argument == "--list") {
        return;
    }
    if left_out.is_empty() {
        println!("\nNo test of this run lacked a program or a right.");
    }
    for (reason, tests) in left_out {
        println!("\nLEFT OUT: {reason}");
        tests.iter().for_each(|test| println!("  {test}"));
    }
    println!("\n{OTHER_SUITES}");
}
