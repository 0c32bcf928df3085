//! The `[cluster]` table: its settings, their defaults, and which of them need a restart.
//!
//! This module resolves no names and opens no files. The member does both when it starts.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use compact::SortedSet;
use member::tls::TlsFiles;
use member::{DEFAULT_FAILURE_TIMEOUT, DEFAULT_SYNC_INTERVAL, FAILURE_TIMEOUT_MAX, Settings};
use toml::Spanned;

use super::forgetting::WrittenTimes;
use super::listen::{parse_address_like, replace_node};
use super::node_advice::suggest_node;
use super::region::RegionPart;
use crate::syntax::error::{Problems, quoted};
use crate::syntax::schema::{Schema, Setting, hash};
use crate::syntax::section::ConfigSection;
use crate::syntax::value::{check_name, parse_duration};

pub(crate) const CLUSTER: Schema<ClusterConfig> = Schema {
    title: "in [cluster]",
    settings: &[
        Setting::restart("name", r#"name = "edge""#, |it| hash(&it.member.cluster)),
        Setting::restart("region", r#"region = "eu-1""#, |it| hash(&it.member.region)),
        Setting::restart("listen", r#"listen = "0.0.0.0:7401""#, |it| hash(&it.member.listen)),
        Setting::restart("advertise", r#"advertise = "192.0.2.7:7401""#, |it| {
            hash(&it.member.advertise)
        }),
        Setting::reload("peers", r#"peers = ["edge-1:7401", "edge-2:7401"]"#, |it| {
            hash(&it.member.peers)
        }),
        Setting::reload("share", r#"share = "1 of 3""#, |it| hash(&it.share)),
        Setting::table(
            "tls",
            r#"tls = { ca = "ca.pem", cert = "{node}.pem", key = "{node}.key" }"#,
            |it| CLUSTER_TLS.values(&it.member.tls),
        ),
        Setting::reload("secret", r#"secret = "cluster.secret""#, |it| hash(&it.member.tls.secret)),
        Setting::restart("sync_interval", r#"sync_interval = "200ms""#, |it| {
            hash(&it.member.sync_interval)
        }),
        Setting::restart("expect", "expect = 3", |it| hash(&it.member.expect)),
        Setting::restart("ready", r#"ready = "synced""#, |it| hash(&it.member.ready_early)),
        Setting::restart("forget_after", r#"forget_after = "60s""#, |it| {
            hash(&it.member.forget_after)
        }),
        Setting::reload("forget_isolated_after", r#"forget_isolated_after = "5m""#, |it| {
            hash(&it.member.forget_isolated_after)
        }),
        Setting::restart("failure_timeout", r#"failure_timeout = "500ms""#, |it| {
            hash(&it.member.failure_timeout)
        }),
        Setting::restart("wait_for_late_peers", "wait_for_late_peers = true", |it| {
            hash(&it.member.wait_for_late_peers)
        }),
    ],
    refused: &[],
};

pub(crate) const CLUSTER_TLS: Schema<TlsFiles> = Schema {
    title: "in [cluster.tls]",
    settings: &[
        Setting::reload("ca", r#"ca = "ca.pem""#, |it| hash(&it.ca)),
        Setting::reload("cert", r#"cert = "{node}.pem""#, |it| hash(&it.cert)),
        Setting::reload("key", r#"key = "{node}.key""#, |it| hash(&it.key)),
    ],
    refused: &[],
};

/// The settings that may differ per host. [`HostOverrides`] reads them.
pub(crate) const NODE_CLUSTER: Schema<()> = Schema {
    title: "in [node.NAME.cluster]",
    settings: &[
        Setting::plain("listen", r#"listen = "127.0.0.1:7412""#),
        Setting::plain("advertise", r#"advertise = "192.0.2.7:7412""#),
        Setting::plain("region", r#"region = "eu-1""#),
        Setting::plain("share", r#"share = "1 of 3""#),
    ],
    refused: &[
        ("name", "`name` is the same on every node; write it in [cluster]"),
        ("peers", "`peers` is the same on every node, which skips itself; write it in [cluster]"),
    ],
};

/// The most members that a node's tables can track. Every node replicates to every other, so that
/// cost is a reason to split a fleet long before this bound.
pub const MEMBERS_MAX: usize = 64;

/// Below the minimum, a node would do little but sync.
const SYNC_INTERVAL_RANGE: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_secs(10);

const FAILURE_TIMEOUT_RANGE: RangeInclusive<Duration> =
    DEFAULT_FAILURE_TIMEOUT..=FAILURE_TIMEOUT_MAX;

/// The port for peers that messages suggest.
const USUAL_PORT: u16 = 7401;

/// The longest host name that DNS allows.
const HOST_BYTES_MAX: usize = 253;
const SECS_PER_DAY: u64 = 86_400;

/// The validated `[cluster]` table, with this node's `[node.NAME.cluster]` applied.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The settings that the member starts with.
    pub member: Settings,
    /// This cluster's share of every limit. `None` means that it enforces the whole limits.
    pub share: Option<RegionPart>,
    /// Whether the file puts the members of this cluster in more than one region.
    pub spans_regions: bool,
    /// Whether the file has `forget_isolated_after`.
    pub(crate) is_isolated_time_written: bool,
}

impl ClusterConfig {
    /// The number of members according to the file, this node included. `None` means that the file
    /// lists a single peer, whose name may resolve to any number of hosts.
    pub fn expected_members(&self) -> Option<usize> {
        let listed = Some(self.member.peers.len()).filter(|count| *count > 1);
        self.member.expect.or(listed)
    }

    /// The time between two sync rounds, in nanoseconds.
    pub fn sync_interval_ns(&self) -> u64 {
        u64::try_from(self.member.sync_interval.as_nanos()).expect("ten seconds at most")
    }
}

/// Reads `[cluster]` for `node`, resolving relative paths against `folder`.
///
/// The caller reads the `[node.NAME]` tables afterwards, and passes their overrides to the
/// returned function, by name. That function yields `None` only after a problem has been reported.
pub(crate) fn read_cluster(
    mut section: ConfigSection<'_, '_>,
    node: &str,
    folder: &Path,
    problems: &mut Problems,
) -> impl FnOnce(&[(&str, HostOverrides)], &mut Problems) -> Option<ClusterConfig> + use<> {
    let name = section.take_parsed("name", |text| parse_name(text, "cluster"), problems);
    let region = read_region(&mut section, problems);
    let share = read_share(&mut section, problems);
    let listen = read_listen(&mut section, node, problems);
    let advertise = read_advertise(&mut section, node, problems);
    let peers = read_peers(&mut section, node, problems);
    let sync_interval = read_duration(&mut section, "sync_interval", SYNC_INTERVAL_RANGE, problems);
    let expect = section.take_integer("expect", 1..=MEMBERS_MAX as u64, problems);
    let expect = expect.map(|it| usize::try_from(it.into_inner()).expect("at most MEMBERS_MAX"));
    let words = [("synced", Ok(false)), ("early", Ok(true))];
    let ready_early = section.take_word("ready", &words, problems);
    let tls = read_tls(&mut section, node, folder, problems);
    let secret = section.take_parsed("secret", |text| parse_path(text, node, folder), problems);
    let times = WrittenTimes::read(&mut section, problems);
    let failure_timeout =
        read_duration(&mut section, "failure_timeout", FAILURE_TIMEOUT_RANGE, problems);
    let wait_for_late_peers = section.take_bool("wait_for_late_peers", problems);
    report_missing(&section, problems);
    let (node, span, has_listen) = (node.to_owned(), section.span().clone(), section.has("listen"));
    section.finish(problems);

    move |hosts, problems| {
        let own = hosts.iter().find(|(name, _)| *name == node);
        let host = own.map(|(_, host)| host.clone()).unwrap_or_default();
        if !has_listen && !host.has_listen {
            let node = quoted(&node);
            let addressed = hosts.iter().filter(|(_, host)| host.has_listen);
            let addressed: Vec<_> = addressed.map(|(name, _)| *name).collect();
            let choose = suggest_node(&addressed).map_or_else(String::new, |it| it + ", or ");
            let message = format!(
                "no peer address is set for the node {node}; {choose}write `listen = \
                 \"0.0.0.0:7401\"` in [cluster], or in its [node.NAME.cluster]"
            );
            problems.add(&span, message);
        }
        // With a `share`, one file may describe a cluster in each region.
        let share = host.share.or(share);
        let regions = hosts.iter().flat_map(|(_, host)| &host.region).chain(&region);
        let spans_regions = share.is_none() && regions.collect::<SortedSet<_>>().len() > 1;
        let tls = tls?.with_secret(secret.map(Spanned::into_inner));
        let mut member =
            Settings::new(name?.get_ref(), &node, host.listen.or(listen)?, peers?, tls);
        member.region = host.region.or(region).unwrap_or_default();
        member.advertise = host.advertise.or(advertise);
        member.sync_interval = sync_interval.unwrap_or(DEFAULT_SYNC_INTERVAL);
        member.expect = expect;
        member.ready_early = ready_early.unwrap_or(false);
        member.failure_timeout = failure_timeout.unwrap_or(DEFAULT_FAILURE_TIMEOUT);
        member.wait_for_late_peers = wait_for_late_peers.is_some_and(Spanned::into_inner);
        Some(times.apply(member, share, spans_regions))
    }
}

/// A `[node.NAME.cluster]` table. `None` means that a setting is absent or was reported as invalid.
#[derive(Clone, Default)]
pub(crate) struct HostOverrides {
    listen: Option<SocketAddr>,
    /// Keeps an invalid `listen` from being reported as missing too.
    has_listen: bool,
    advertise: Option<SocketAddr>,
    region: Option<String>,
    share: Option<RegionPart>,
}

impl HostOverrides {
    pub(crate) fn read(
        mut section: ConfigSection<'_, '_>,
        node: &str,
        problems: &mut Problems,
    ) -> Self {
        let host = Self {
            has_listen: section.has("listen"),
            listen: read_listen(&mut section, node, problems),
            advertise: read_advertise(&mut section, node, problems),
            region: read_region(&mut section, problems),
            share: read_share(&mut section, problems),
        };
        section.finish(problems);
        host
    }
}

fn report_missing(section: &ConfigSection<'_, '_>, problems: &mut Problems) {
    for (name, example) in [
        ("name", "`name = \"edge\"`, the same on every node"),
        (
            "peers",
            "`peers = [\"edge-1:7401\", \"edge-2:7401\"]`, or a DNS name that resolves to \
                   all nodes",
        ),
    ] {
        if !section.has(name) {
            problems.add(section.span(), format!("`[cluster]` has no `{name}`; write {example}"));
        }
    }
}

fn read_listen(
    section: &mut ConfigSection<'_, '_>,
    node: &str,
    problems: &mut Problems,
) -> Option<SocketAddr> {
    let example = |port: Option<u16>| {
        let port = port.unwrap_or(USUAL_PORT);
        format!("`0.0.0.0:{port}`, or `[::]:{port}` for IPv6")
    };
    let parse = |text: &str| match parse_address_like(text, node, example)? {
        address if address.port() == 0 => Err(format!(
            "{} leaves the port to the system, and no peer could know it; write one, such as \
             `{}`",
            quoted(text),
            SocketAddr::new(address.ip(), USUAL_PORT)
        )),
        address => Ok(address),
    };
    section.take_parsed("listen", parse, problems).map(Spanned::into_inner)
}

fn read_advertise(
    section: &mut ConfigSection<'_, '_>,
    node: &str,
    problems: &mut Problems,
) -> Option<SocketAddr> {
    let example = |port: Option<u16>| {
        let port = port.unwrap_or(USUAL_PORT);
        format!("the one at which the peers reach this node, such as `192.0.2.7:{port}`")
    };
    let parse = |text: &str| match parse_address_like(text, node, example)? {
        address if address.port() == 0 || address.ip().is_unspecified() => Err(format!(
            "no peer can dial {}; write the address and the port at which they reach this node, \
             such as `192.0.2.7:7401`",
            quoted(text)
        )),
        address => Ok(address),
    };
    section.take_parsed("advertise", parse, problems).map(Spanned::into_inner)
}

fn read_region(section: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Option<String> {
    let region = section.take_parsed("region", |text| parse_name(text, "region"), problems);
    region.map(Spanned::into_inner)
}

fn read_share(section: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Option<RegionPart> {
    section.take_parsed("share", RegionPart::parse, problems).map(Spanned::into_inner)
}

fn read_peers(
    section: &mut ConfigSection<'_, '_>,
    node: &str,
    problems: &mut Problems,
) -> Option<Vec<String>> {
    let written = section.take_strings("peers", problems)?;
    if let Some(beyond) = written.get(MEMBERS_MAX) {
        let message = format!("`peers` has more than {MEMBERS_MAX} addresses; write fewer");
        problems.add(&beyond.span(), message);
        return None;
    }
    let mut peers: Vec<Spanned<String>> = Vec::with_capacity(written.len());
    for text in &written {
        match parse_peer(text.get_ref(), node) {
            Ok(peer) => {
                if let Some(same) = peers.iter().find(|known| *known.get_ref() == peer) {
                    let message = format!("`peers` has {} twice; drop one", quoted(&peer));
                    problems.add_pair(&text.span(), &same.span(), message);
                }
                peers.push(Spanned::new(text.span(), peer));
            }
            Err(message) => problems.add(&text.span(), message),
        }
    }
    Some(peers.into_iter().map(Spanned::into_inner).collect())
}

/// Parses `HOST:PORT`, where the host is a name or an IP address.
fn parse_peer(text: &str, node: &str) -> Result<String, String> {
    let replaced = replace_node(text, node)?;
    let has_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port != 0);
    let is_valid = match replaced.rsplit_once(':') {
        Some((host, port)) if has_port(port) => match host.strip_prefix('[') {
            Some(_) => replaced.parse::<SocketAddr>().is_ok_and(|at| at.is_ipv6()),
            None => is_host(host),
        },
        _ => false,
    };
    if is_valid {
        return Ok(replaced);
    }
    let example = match replaced.parse::<IpAddr>() {
        Ok(IpAddr::V6(address)) => format!("`[{address}]:7401`"),
        _ if is_host(&replaced) => format!("`{replaced}:7401`"),
        _ => "`edge-1:7401`, `192.0.2.7:7401` or `[2001:db8::7]:7401`".into(),
    };
    Err(format!("{} is not a host and its port; write {example}", quoted(&replaced)))
}

fn is_host(text: &str) -> bool {
    let is_known = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    let has_valid_start = text.bytes().next().is_some_and(|b| b.is_ascii_alphanumeric());
    has_valid_start && text.len() <= HOST_BYTES_MAX && text.bytes().all(is_known)
}

/// Reads `tls`, which is mandatory. Without it, any process that reaches the port could join and
/// use up the limits. On loopback, that is every process of the host.
fn read_tls(
    section: &mut ConfigSection<'_, '_>,
    node: &str,
    folder: &Path,
    problems: &mut Problems,
) -> Option<TlsFiles> {
    if !section.has("tls") {
        problems.add(
            section.span(),
            "`[cluster]` has no `tls`: nodes prove to each other who they are, on loopback too; \
             write `tls = { ca = \"ca.pem\", cert = \"{node}.pem\", key = \"{node}.key\" }`, and \
             make the files with `rlnode cert init` and `rlnode cert issue --node NAME`",
        );
        return None;
    }
    let mut tls = section.take_section("tls", &CLUSTER_TLS, problems)?;
    let [ca, cert, key] =
        [("ca", "ca.pem"), ("cert", "{node}.pem"), ("key", "{node}.key")].map(|(name, usual)| {
            if !tls.has(name) {
                let message = format!("`tls` has no `{name}`; write `{name} = \"{usual}\"`");
                problems.add(tls.span(), message);
            }
            let parse = |text: &str| parse_path(text, node, folder);
            tls.take_parsed(name, parse, problems).map(Spanned::into_inner)
        });
    tls.finish(problems);
    Some(TlsFiles::new(ca?, cert?, key?))
}

fn parse_path(text: &str, node: &str, folder: &Path) -> Result<PathBuf, String> {
    if text.is_empty() || text.contains('\0') {
        return Err(format!("{} names no file; write a path", quoted(text)));
    }
    Ok(folder.join(replace_node(text, node)?))
}

fn parse_name(text: &str, what: &str) -> Result<String, String> {
    check_name(text, what).map(|()| text.to_owned())
}

pub(super) fn read_duration(
    section: &mut ConfigSection<'_, '_>,
    name: &'static str,
    range: RangeInclusive<Duration>,
    problems: &mut Problems,
) -> Option<Duration> {
    let parse = |text: &str| parse_duration_in(text, name, &range);
    section.take_parsed(name, parse, problems).map(Spanned::into_inner)
}

/// Parses the value of the setting `name`.
pub(super) fn parse_duration_in(
    text: &str,
    name: &str,
    range: &RangeInclusive<Duration>,
) -> Result<Duration, String> {
    let show = |bound: &Duration| match (bound.subsec_nanos(), bound.as_secs()) {
        (0, secs) if secs.is_multiple_of(SECS_PER_DAY) => format!("{}d", secs / SECS_PER_DAY),
        (0, secs) => format!("{secs}s"),
        _ => format!("{}ms", bound.as_millis()),
    };
    match Duration::from_nanos(parse_duration(text)?) {
        duration if range.contains(&duration) => Ok(duration),
        _ => {
            let (text, min, max) = (quoted(text), show(range.start()), show(range.end()));
            Err(format!("{text} is out of range for `{name}`; write `{min}` to `{max}`"))
        }
    }
}

#[cfg(test)]
mod tests {
    use client::internals::Environment;

    use super::*;
    use crate::{Config, HostContext, parse};

    const LIMIT: &str = "[[limit]]\nname = \"a\"\nrate = \"10/s\"\n";
    const LISTEN: &str = "listen = \"0.0.0.0:7401\"\n";
    const PEERS: &str = "peers = [\"edge-1:7401\", \"edge-2:7401\", \"edge-3:7401\"]\n";
    const TLS: &str = "tls = { ca = \"ca.pem\", cert = \"{node}.pem\", key = \"{node}.key\" }\n";

    fn read_as(node: &str, text: &str) -> Result<Config, String> {
        let node = HostContext { name: node.into(), environment: Environment::default() };
        parse(text.as_bytes(), Path::new("/etc/rlnode/c.toml"), &node).map_err(|e| e.to_string())
    }

    fn settings_of(text: &str) -> Settings {
        let config = read_as("edge-1", text).unwrap_or_else(|errors| panic!("{errors}"));
        config.cluster.expect("a cluster").member
    }

    /// Builds a file whose `[cluster]` has a name and `lines`.
    fn file(lines: &[&str]) -> String {
        format!("{LIMIT}[cluster]\nname = \"edge\"\n{}\n", lines.concat())
    }

    #[track_caller]
    fn assert_refused(text: &str, want: &str) {
        let errors = read_as("edge-1", text).map(drop).expect_err("it is refused");
        assert!(errors.contains(want), "{errors}\nhas no: {want}");
        assert_eq!(errors.matches("c.toml:").count(), 1, "{errors}");
    }

    #[test]
    fn absent_settings_have_their_documented_defaults() {
        let cluster = settings_of(&file(&[LISTEN, PEERS, TLS]));
        let mut want = Settings::new(
            "edge",
            "edge-1",
            "0.0.0.0:7401".parse().expect("an address"),
            ["edge-1:7401", "edge-2:7401", "edge-3:7401"].map(String::from),
            TlsFiles::new("/etc/rlnode/ca.pem", "/etc/rlnode/edge-1.pem", "/etc/rlnode/edge-1.key"),
        );
        want.region = String::new();
        want.advertise = None;
        want.sync_interval = Duration::from_millis(200);
        want.expect = None;
        want.ready_early = false;
        want.forget_after = Duration::from_secs(10);
        want.forget_isolated_after = Some(Duration::from_mins(5));
        // `Settings` does not implement `PartialEq`.
        assert_eq!(format!("{cluster:?}"), format!("{want:?}"));
        assert!(read_as("edge-1", LIMIT).expect("a file").cluster.is_none());
    }

    #[test]
    fn every_setting_is_read() {
        let others = "sync_interval = \"50ms\"\nexpect = 5\nready = \"early\"\nregion = \
                      \"eu\"\nadvertise = \"192.0.2.7:7409\"\nforget_after = \"1h30m\"\nsecret = \
                      \"/run/{node}.secret\"\n";
        let cluster = settings_of(&file(&[LISTEN, PEERS, TLS, others]));
        assert_eq!((cluster.sync_interval.as_nanos(), cluster.expect), (50_000_000, Some(5)));
        assert_eq!((cluster.ready_early, cluster.region.as_str()), (true, "eu"));
        assert_eq!(cluster.advertise, "192.0.2.7:7409".parse().ok());
        assert_eq!(cluster.forget_after.as_nanos(), 5_400_000_000_000);
        assert_eq!(cluster.tls.secret.as_deref(), Some(Path::new("/run/edge-1.secret")));
        assert!(!settings_of(&file(&[LISTEN, PEERS, TLS, "ready = \"synced\"\n"])).ready_early);
    }

    #[test]
    fn late_peers_are_skipped_unless_the_file_says_to_wait() {
        let waits = |line| {
            let config = read_as("edge-1", &file(&[LISTEN, PEERS, TLS, line])).expect("a file");
            config.cluster.expect("a cluster").member.wait_for_late_peers
        };
        let lines = ["", "wait_for_late_peers = false", "wait_for_late_peers = true"];
        assert_eq!(lines.map(waits), [false, false, true]);
    }

    #[test]
    fn the_failure_timeout_is_half_a_second_unless_it_is_set() {
        let timeout_ms = |line| {
            let config = read_as("edge-1", &file(&[LISTEN, PEERS, TLS, line])).expect("a file");
            config.cluster.expect("a cluster").member.failure_timeout.as_millis()
        };
        assert_eq!(["", "failure_timeout = \"1500ms\""].map(timeout_ms), [500, 1_500]);
    }

    #[test]
    fn a_cluster_across_regions_is_warned_of_small_limits_and_early_forgetting() {
        let warnings = |rate: &str, line: &str, region: &str| {
            let regions = format!("region = \"eu\"\n[node.b.cluster]\nregion = \"{region}\"\n");
            let text = file(&[LISTEN, PEERS, TLS, line, "\n", &regions]).replace("10/s", rate);
            // Only a limit without an overdraft asks its peers.
            let text = format!("fit_limits = false\n{text}");
            read_as("edge-1", &text).expect("a file").warnings
        };
        let patient = "forget_after = \"1h\"";
        let [small] = warnings("5/15m", patient, "us").try_into().expect("one");
        assert!(small.starts_with("the limit `a` has a burst of 5, below 6, twice"), "{small}");
        let [early] = warnings("6/15m", "", "us").try_into().expect("one");
        assert!(early.contains("`forget_after` is only 60 s"), "{early}");
        for (rate, line, region) in
            [("6/15m", patient, "us"), ("5/15m", "", "eu"), ("5/15m", "share = \"1 of 2\"", "us")]
        {
            assert_eq!(warnings(rate, line, region), Vec::<String>::new(), "{line}");
        }
    }

    #[test]
    fn a_node_table_applies_only_to_that_node() {
        let text = format!(
            "{}[node.a.cluster]\nlisten = \"127.0.0.1:7411\"\nregion = \"eu\"\n\
             advertise = \"127.0.0.1:9\"\n[node.b.cluster]\nlisten = \"127.0.0.1:7421\"\n",
            file(&[PEERS, TLS, "region = \"us\"\n"])
        );
        let on = |node| read_as(node, &text).expect(node).cluster.expect("a cluster").member;
        assert_eq!((on("a").listen.port(), on("a").region.as_str()), (7411, "eu"));
        assert_eq!((on("b").listen.port(), on("b").region.as_str()), (7421, "us"));
        assert_eq!((on("a").advertise.map(|it| it.port()), on("b").advertise), (Some(9), None));
        assert_eq!(on("b").tls.key, Path::new("/etc/rlnode/b.key"));
        let other = read_as("c", &text).expect_err("nowhere to listen");
        assert!(
            other.contains(
                "no peer address is set for the node `c`; choose one of the file's nodes \
                 (`a`, `b`) as in `--node a`, or write `listen ="
            ),
            "{other}"
        );
        assert!(other.contains("4 | [cluster]\n  | ^^^^^^^^^"), "{other}");
    }

    #[test]
    fn a_cluster_without_certificates_is_refused_on_loopback_too() {
        let text = file(&[LISTEN, PEERS]);
        assert_refused(&text, "c.toml:4:1: `[cluster]` has no `tls`: nodes prove to each other");
        assert_refused(&text, "on loopback too");
        assert_refused(&text, "4 | [cluster]\n  | ^^^^^^^^^");
        for (name, rest) in [
            ("ca", "cert = \"c\", key = \"k\""),
            ("cert", "ca = \"c\", key = \"k\""),
            ("key", "ca = \"c\", cert = \"k\""),
        ] {
            let text = file(&[LISTEN, PEERS, &format!("tls = {{ {rest} }}\n")]);
            assert_refused(&text, &format!("`tls` has no `{name}`; write `{name} = "));
        }
        assert_refused(&file(&[LISTEN, PEERS, "tls = false\n"]), "`tls` takes a table");
        let empty = TLS.replace("ca.pem", "");
        assert_refused(&file(&[LISTEN, PEERS, &empty]), "`` names no file");
        let brace = TLS.replace("{node}.key", "{host}.key");
        assert_refused(&file(&[LISTEN, PEERS, &brace]), "a brace that is not part of `{node}`");
    }

    #[test]
    fn rejects_missing_and_out_of_range_settings() {
        let with = |line: &str| file(&[LISTEN, PEERS, TLS, line]);
        let cases = [
            (format!("{LIMIT}[cluster]\n{LISTEN}{PEERS}{TLS}"), "`[cluster]` has no `name`"),
            (file(&[LISTEN, TLS]), "`[cluster]` has no `peers`"),
            (file(&[PEERS, TLS]), "no peer address is set for the node `edge-1`"),
            (file(&[LISTEN, "peers = []\n", TLS]), "`peers` is empty"),
            (with("sync_interval = \"9ms\""), "write `10ms` to `10s`"),
            (with("sync_interval = \"11s\""), "write `10ms` to `10s`"),
            (with("sync_interval = 200"), "write it like `sync_interval = \"200ms\"`"),
            (with("forget_after = \"999ms\""), "write `1s` to `7d`"),
            (with("forget_after = \"8d\""), "write `1s` to `7d`"),
            (with("forget_isolated_after = \"0.5s\""), "0.5s"),
            (with("forget_isolated_after = \"8d\""), "write `1s` to `7d`"),
            (with("failure_timeout = \"499ms\""), "write `500ms` to `3s`"),
            (with("failure_timeout = \"4s\""), "write `500ms` to `3s`"),
            (with("expect = 0"), "write 1 to 64"),
            (with("expect = 65"), "write 1 to 64"),
            (with("ready = \"late\""), "write `synced` or `early`"),
            (with("advertise = \"0.0.0.0:7401\""), "no peer can dial `0.0.0.0:7401`"),
            (with("advertise = \"192.0.2.7:0\""), "no peer can dial `192.0.2.7:0`"),
            (with("region = \"a b\""), "`a b` is not a valid name for a region"),
            (file(&["listen = \"127.0.0.1:0\"\n", PEERS, TLS]), "no peer could know it"),
            (file(&["listen = \"edge-1:7401\"\n", PEERS, TLS]), "is not an address and a port"),
            (with("[node.a.cluster]\npeers = [\"a:1\"]"), "`peers` is the same on every node"),
            (with("[node.a.cluster]\nname = \"x\""), "`name` is the same on every node"),
            (with("[node.a.cluster]\nexpect = 2"), "it belongs in [cluster]"),
            (
                format!("{LIMIT}[node.a.cluster]\n{LISTEN}"),
                "c.toml:4:1: this has no effect without `[cluster]`",
            ),
        ];
        for (text, want) in cases {
            assert_refused(&text, want);
        }
        for line in ["sync_interval = \"10ms\"", "sync_interval = \"10s\"", "expect = 64"] {
            settings_of(&with(line));
        }
    }

    #[test]
    fn peers_are_hosts_or_addresses_with_a_port() {
        let peers = |list: &str| file(&[LISTEN, &format!("peers = {list}\n"), TLS]);
        let accepted = [
            ("\"edge.example.com:7401\"", "edge.example.com:7401"),
            ("[\"{node}.x:1\"]", "edge-1.x:1"),
            ("[\"192.0.2.7:7401\"]", "192.0.2.7:7401"),
            ("[\"[2001:db8::7]:7401\"]", "[2001:db8::7]:7401"),
        ];
        for (list, want) in accepted {
            assert_eq!(settings_of(&peers(list)).peers, [want]);
        }
        let refused = [
            ("[\"edge-1\"]", "write `edge-1:7401`"),
            ("[\"2001:db8::7\"]", "write `[2001:db8::7]:7401`"),
            ("[\"edge-1:0\"]", "is not a host and its port"),
            ("[\"edge-1:65536\"]", "is not a host and its port"),
            ("[\"https://edge-1:1\"]", "is not a host and its port"),
            ("[\":7401\"]", "is not a host and its port"),
            ("[\"\"]", "is not a host and its port"),
            ("[\"[192.0.2.7]:1\"]", "is not a host and its port"),
            ("[\"a b:1\"]", "is not a host and its port"),
            ("[\"a:1\", \"a:1\"]", "`peers` has `a:1` twice"),
            ("[7401]", "`peers` takes a list of strings"),
        ];
        for (list, want) in refused {
            assert_refused(&peers(list), want);
        }
        let many = |count: usize| {
            let list: Vec<_> = (0..count).map(|i| format!("\"edge-{i}:7401\"")).collect();
            peers(&format!("[{}]", list.join(", ")))
        };
        assert_eq!(settings_of(&many(MEMBERS_MAX)).peers.len(), MEMBERS_MAX);
        assert_refused(&many(MEMBERS_MAX + 1), "`peers` has more than 64 addresses");
    }

    #[test]
    fn a_limit_that_refills_within_a_sync_round_is_warned_of() {
        let warnings = |text: &str| read_as("edge-1", text).expect("a file").warnings;
        let with = |limit: &str, line: &str| {
            let whole = file(&[LISTEN, PEERS, TLS, line]);
            warnings(&whole.replace("rate = \"10/s\"", limit))
        };
        let quick = "rate = \"1000/s\"\nburst = 5";
        let small = with(quick, "");
        assert_eq!(small.len(), 1);
        assert!(small[0].starts_with("the limit `a` fills its burst of 5 in 5 ms"), "{small:?}");
        assert_eq!(with("rate = \"1/s\"", "").len(), 0);
        assert_eq!(with("deny = true", "").len(), 0);
        let small_override = format!("rate = \"9/s\"\n[[limit.override]]\nkeys = [\"k\"]\n{quick}");
        assert_eq!(with(&small_override, "").len(), 1);
        let alone = LIMIT.replace("rate = \"10/s\"", quick);
        assert_eq!(warnings(&alone), Vec::<String>::new());
        // A single name may resolve to any number of hosts.
        let one_name = file(&[LISTEN, "peers = \"edge:7401\"\n", TLS]);
        let one_name = one_name.replace("rate = \"10/s\"", quick);
        assert_eq!(warnings(&one_name), Vec::<String>::new());
    }
}
