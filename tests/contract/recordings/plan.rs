//! What a member derives from a file with every setting: the identities of its rules, and the digests
//! of its plan.

use member::internals::transport::Event;
use testkit::Node;
use testkit::time::PATIENCE;
use wire::peer::{LimitParameters, PeerDecoded, PeerFrame, decode_peer};

use super::Release;
use super::site::{Site, runtime};
use crate::node::spawn;

#[test]
fn a_file_gives_the_released_identities_and_digests() {
    for release in Release::since("0.8.0") {
        let mut promises = release
            .promises("the stored usage of a rule, and the agreement of members in an upgrade");
        let recorded = release.text("plan/hashes.txt");
        let found = hashes_of(&release, |site| spawn(&site.folder, "a"));
        assert_eq!(found.len(), recorded.lines().count(), "{found:#?}");
        // Only the latest release links with this one. The upgrade has named overrides of the earlier files.
        let is_compared = |line: &str| {
            !line.starts_with("limits_digest") || release.version == Release::latest().version
        };
        for (recorded, found) in recorded.lines().zip(found).filter(|(it, _)| is_compared(it)) {
            let fault = (found != recorded).then(|| format!("it is now `{found}`"));
            promises.check(recorded, fault.as_slice());
        }
        promises.assert_kept();
    }
}

/// Lets `start` run the member `a` with `plan.toml`. Returns a line for each digest in its status, and
/// for each rule in its hello.
pub(crate) fn hashes_of(release: &Release, start: impl FnOnce(&Site) -> Node) -> Vec<String> {
    let site = Site::cluster(release, "plan.toml", &["b"]);
    let runtime = runtime();
    let (_b, mut events) = site.bind("b", &runtime);
    let node = start(&site);
    let first_frame = async {
        // A link ends when it is dropped.
        let mut earlier = Vec::new();
        loop {
            match events.recv().await.expect("the endpoint is open") {
                Event::Frame { bytes, .. } => return bytes,
                other => earlier.push(other),
            }
        }
    };
    let frame = runtime.block_on(async { tokio::time::timeout(PATIENCE, first_frame).await });
    let frame = frame.expect("`a` dials `b`");
    let Ok(PeerDecoded::Frame(PeerFrame::Hello(hello))) = decode_peer(&frame) else {
        panic!("a link begins with a hello");
    };

    let fleet = node.await_ready().connection().get("/v1/fleet").json();
    let mut lines = Vec::new();
    for field in ["limits_digest", "lists_digest"] {
        let digest = fleet["members"][0]["health"][field].as_str().expect("a digest");
        lines.push(format!("{field} {digest}"));
    }
    for (number, LimitParameters { id, burst, per_ns, per_unit }) in hello.limits.iter().enumerate()
    {
        lines.push(format!("rule {number} {id:016x} {burst} {per_ns} {per_unit}"));
    }
    lines
}
