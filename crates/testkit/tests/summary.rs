//! Ends `cargo test --workspace` with a list of what it has left out.
#![expect(clippy::print_stdout, reason = "the summary is this program's only job")]

const OTHER_SUITES: &str = "\
This command never runs the following tests, which CONTRIBUTING.md describes:
  of large clusters, and slow ones under load    scripts/gate clusters
  with nginx, HAProxy, Envoy and other programs  scripts/clients
  of the clients for Python, Node and Go         scripts/gate python node go conformance
  of the examples in the crates' documentation   scripts/gate docs
  beside the last release                        scripts/upgrade
  that take minutes                              scripts/long NAME";

fn main() {
    let left_out = testkit::left_out::take();
    let arguments: Vec<_> = std::env::args().collect();
    // Tools parse the list of tests.
    if arguments.iter().any(|it| it == "--list") {
        return;
    }
    if left_out.is_empty() {
        println!("\nNo test of this run lacked a program or a right.");
    }
    for (reason, tests) in left_out {
        println!("\nLEFT OUT: {reason}");
        tests.iter().for_each(|test| println!("  {test}"));
    }
    if !arguments.iter().any(|it| it.ends_with("-ignored")) {
        println!("\n{OTHER_SUITES}");
    }
}
