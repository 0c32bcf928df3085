//! The live page of a member that samples. Only a played peer begins that on any machine.

use testkit::{Browser, Listener, check};

use super::Release;
use super::links::play_until_leave;
use super::site::Site;
use super::transcript;

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_page_says_that_a_member_samples() {
    let Some(mut browser) = Browser::start() else { return };
    let release = Release::latest();
    let site = Site::cluster(&release, "sampling.toml", &["b"]);
    let link = release.text("sampling/link.txt");
    let (calm, report) = link.trim_end().rsplit_once('\n').expect("several lines");
    let (peer, node) = play_until_leave(&site, calm);
    browser.open(&format!("http://{}/", node.http()));
    browser.shows("#members", r"a\s+reachable");
    browser.run("assert.doesNotMatch(await text('#attention'), /sampl/)");

    // The report has to stay fresh until the page has asked.
    std::thread::scope(|scope| {
        let shown = scope.spawn(|| browser.shows("#attention", r"warning\s*a: [^→]*sampl"));
        while !shown.is_finished() {
            peer.play(&transcript::read(report));
            testkit::time::pause(std::time::Duration::from_millis(200));
        }
    });
    // The table counts every check, and not only the samples.
    node.client(Listener::Stream).decide_all(&vec![check("/", "ann"); 50]);
    browser.shows("#limits", r"flooded-1\s+100\/min\s+50\s");
}
