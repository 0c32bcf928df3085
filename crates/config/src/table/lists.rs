//! `[allow]` and `[ban]`: the keys and networks that are decided before any limit applies.

use std::collections::HashMap;
use std::path::PathBuf;

use compact::{CompactSort, SortedSet};
use limiter::internals::{KEY_BYTES_MAX, Lists, bare_key, lone_schemes, unknown_variant};
use limiter::{Network, Subject};
use toml::Spanned;

use super::json_list;
use super::network_lines::NetworkLines;
use crate::syntax::error::{BoundedWarnings, Problems, SourceSpan};
use crate::syntax::list::{FileLine, ListEntry, ListOf, blank_file, stand_in_network};
use crate::syntax::schema::{Schema, Setting};
use crate::syntax::secrets::resembles_address;
use crate::syntax::section::ConfigSection;

/// The settings of both `[allow]` and `[ban]`.
const LISTED: &[Setting<()>] = &[
    Setting::plain("keys", r#"keys = ["monitor"]"#),
    Setting::plain("ips", r#"ips = ["10.0.0.0/8", "2001:db8::/32", "192.0.2.7"]"#),
];

pub(crate) const ALLOW: Schema<()> = Schema { title: "in [allow]", settings: LISTED, refused: &[] };
pub(crate) const BAN: Schema<()> = Schema { title: "in [ban]", settings: LISTED, refused: &[] };

/// Both tables. No subject is in both `lists`.
pub(crate) struct ParsedLists {
    pub(crate) lists: Lists,
    /// The allowed subjects that come from no file.
    pub(crate) written_allow: Vec<Subject>,
    pub(crate) ban_lines: NetworkLines,
    /// A file of banned addresses that is [blank](blank_file).
    pub(crate) blank_ban_file: Option<PathBuf>,
    pub(crate) warnings: Vec<String>,
}

pub(crate) fn read_lists(top: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> ParsedLists {
    let mut allow =
        read_list(top.take_section("allow", &ALLOW, problems), "allow", &NETWORKS, problems);
    let section = top.take_section("ban", &BAN, problems);
    let blank_ban_file = section.as_ref().and_then(|section| blank_file(section, "ips"));
    let mut ban = read_list(section, "ban", &BANNED_NETWORKS, problems);
    let mut warnings = settle_conflicts(&mut allow, &mut ban, problems);
    let written_allow =
        allow.spans.keys().filter(|it| allow.line_of(it).is_none()).cloned().collect();
    let lists = Lists { allow: in_order(allow.spans), ban: in_order(ban.spans) };
    warnings.extend(private_ban_warning(&lists.ban, &ban.lines));
    ParsedLists { lists, written_allow, ban_lines: ban.lines, blank_ban_file, warnings }
}

type SubjectSpans = HashMap<Subject, SourceSpan>;

/// One of the two tables.
#[derive(Default)]
struct Listed {
    spans: SubjectSpans,
    lines: NetworkLines,
}

impl Listed {
    /// `None` means that `subject` is written in the configuration, as every key is.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn line_of(&self, subject: &Subject) -> Option<&FileLine> {
        match subject {
            Subject::Key(_) => None,
            Subject::Network(network) => self.lines.find(*network),
            _ => unknown_variant(),
        }
    }
}

fn read_list(
    section: Option<ConfigSection<'_, '_>>,
    name: &str,
    networks: &ListOf<Network>,
    problems: &mut Problems,
) -> Listed {
    let Some(mut section) = section else { return Listed::default() };
    let mut spans = SubjectSpans::new();
    if !section.has("keys") && !section.has("ips") {
        let message = format!("`[{name}]` is empty; write `keys` or `ips`, or drop it");
        problems.add(section.span(), message);
    }
    let keys = section.take_strings("keys", problems).unwrap_or_default();
    missing_bare_keys(&keys, problems);
    for key in keys {
        if (1..=KEY_BYTES_MAX).contains(&key.get_ref().len()) {
            spans.entry(Subject::Key(key.get_ref().as_bytes().to_vec())).or_insert(key.span());
        } else {
            problems.add(&key.span(), format!("this key is not 1 to {KEY_BYTES_MAX} bytes long"));
        }
    }
    let networks = networks.take(&mut section, "ips", problems);
    let lines = NetworkLines::of(&networks);
    for ListEntry { value, span, line } in networks {
        // An error about a written network must point at it, even if a file has it too.
        if line.is_none() || lines.find(value).is_some() {
            spans.entry(Subject::Network(value)).or_insert(span);
        }
    }
    section.finish(problems);
    Listed { spans, lines }
}

/// Notes each entry such as `Bearer KEY` for which `keys` lacks `KEY`, and returns those keys.
pub(super) fn missing_bare_keys(keys: &[Spanned<&str>], problems: &mut Problems) -> Vec<Vec<u8>> {
    let found = lone_schemes(&Vec::from_iter(keys.iter().map(|it| *it.get_ref())), bare_key);
    problems.lone_schemes.extend(found.iter().map(|(at, _)| (keys[*at].span(), None)));
    found.into_iter().map(|(_, key)| key).collect()
}

/// Takes each subject of both lists out of one, and returns the warnings about that. A download can
/// bring such a conflict at night, so it is an error only if the subject is written in both.
fn settle_conflicts(allow: &mut Listed, ban: &mut Listed, problems: &mut Problems) -> Vec<String> {
    let conflicts: SortedSet<Subject> =
        ban.spans.keys().filter(|it| allow.spans.contains_key(it)).cloned().collect();
    let mut warnings = BoundedWarnings::default();
    for subject in &conflicts {
        let entry = shown(subject);
        match (allow.line_of(subject), ban.line_of(subject)) {
            (None, None) => {
                let message =
                    format!("{entry} is both allowed and banned; take it out of one list");
                problems.add_pair(&ban.spans[subject], &allow.spans[subject], message);
            }
            (Some(allowed), None) => {
                warnings.add(|| {
                    format!(
                        "{allowed}: {entry} stays banned, because it is written in `[ban]`; to \
                         exempt it, remove it there"
                    )
                });
                allow.spans.remove(subject);
            }
            (None, Some(banned)) => {
                warnings.add(|| {
                    format!(
                        "{banned}: {entry} is not banned, because it is written in `[allow]`; to \
                         ban it, remove it there"
                    )
                });
                ban.spans.remove(subject);
            }
            // Anybody can report an address to a block list, even that of a search engine.
            (Some(allowed), Some(banned)) => {
                warnings.add(|| {
                    format!(
                        "{banned}: {entry} is not banned, because {allowed} exempts it; to ban it, \
                         write it in `[ban]`"
                    )
                });
                ban.spans.remove(subject);
            }
        }
    }
    warnings.finish("entries in both `[allow]` and `[ban]`")
}

/// Block lists for border routers have all private networks, in which a site's own hosts are.
fn private_ban_warning(banned: &[Subject], lines: &NetworkLines) -> Option<String> {
    let private = PRIVATE_NETWORKS.map(|it| it.parse::<Network>().expect("a valid network"));
    for subject in banned {
        let Subject::Network(network) = *subject else { continue };
        let covers = |it: &Network| network.prefix <= it.prefix && network.contains(it.address);
        if private.iter().any(covers)
            && let Some(line) = lines.find(network)
        {
            return Some(format!(
                "{line}: `{network}` bans a whole private network, and so perhaps your own proxies \
                 and monitors; remove the private networks from the file, or write those that you \
                 mean in `[ban]`"
            ));
        }
    }
    None
}

/// From RFC 1918 and RFC 4193, and loopback.
const PRIVATE_NETWORKS: [&str; 5] =
    ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7", "127.0.0.0/8"];

pub(super) const NETWORKS: ListOf<Network> = ListOf {
    parse: parse_network,
    stand_in: stand_in_network,
    // Published lists of networks use either.
    comment_marks: &['#', ';'],
    // `192.0.0.0/24` is still valid without its last digit. The usual short prefix is `/8`.
    is_sweeping: |network| network.prefix < 8,
    may_be_empty: false,
    words: None,
    json_advice: Some(json_list::advice),
};

/// A job that writes this list may lift the last ban.
const BANNED_NETWORKS: ListOf<Network> = ListOf { may_be_empty: true, ..NETWORKS };

pub(super) fn parse_network(text: &str) -> Result<Network, String> {
    text.parse::<Network>().map_err(|error| match resembles_address(text) {
        true => error.to_string(),
        false => "this entry is not an address or a network; write `192.0.2.7`, `10.0.0.0/8` or \
                  `2001:db8::/32`, or list a key under \"keys\""
            .into(),
    })
}

/// A key may be a secret, and the message may reach a log.
#[deny(clippy::wildcard_enum_match_arm)]
fn shown(subject: &Subject) -> String {
    match subject {
        Subject::Key(_) => "this key".to_owned(),
        Subject::Network(network) => format!("`{network}`"),
        _ => unknown_variant(),
    }
}

/// Sorts into file order, so that the same file always gives the same lists.
fn in_order(listed: SubjectSpans) -> Vec<Subject> {
    let mut listed: Vec<_> = listed.into_iter().map(|(subject, at)| (at.start, subject)).collect();
    listed.compact_sort();
    listed.into_iter().map(|(_, subject)| subject).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use client::internals::Environment;

    use crate::{Config, ConfigErrors, HostContext, explain, parse};

    const LIMIT: &str = "[[limit]]\nname = \"a\"\nrate = \"10/s\"\n";

    fn read(lists: &str) -> Result<Config, ConfigErrors> {
        let node = HostContext { name: "edge-1".to_owned(), environment: Environment::default() };
        parse(format!("{lists}{LIMIT}").as_bytes(), Path::new("f.toml"), &node)
    }

    /// Returns the line, the conflicting line and the message of the only error.
    fn only_error(lists: &str) -> (Option<usize>, Option<usize>, String) {
        let errors = read(lists).expect_err(lists);
        let [error] = errors.errors() else { panic!("{errors}") };
        (error.line(), error.other_line(), error.message().to_owned())
    }

    #[test]
    fn accepts_lists_and_single_strings() {
        for lists in [
            "[allow]\nkeys = [\"monitor\", \"a:b\"]\nips = [\"10.0.0.0/8\", \"2001:db8::/32\", \
             \"192.0.2.7\"]\n",
            "[ban]\nips = \"203.0.113.0/24\"\n",
            "[allow]\nkeys = \"10.0.0.1\"\n[ban]\nips = \"10.0.0.1\"\n",
            "[allow]\nips = \"10.0.0.0/8\"\n[ban]\nips = \"10.0.0.0/9\"\n",
        ] {
            assert!(read(lists).is_ok(), "{lists}");
        }
    }

    /// Two published lists could not be joined, because a repeated entry was an error.
    #[test]
    fn a_repeated_entry_changes_nothing() {
        for table in ["[allow]", "[ban]", "[[limit]]\nname = 'b'\ndeny = true"] {
            let hash =
                |lines| read(&format!("{table}\n{lines}\n")).expect(table).plan.fingerprint();
            assert_eq!(
                hash("keys = ['a', 'b', 'a']\nips = ['10.0.0.0/8', '::1', '::ffff:10.0.0.0/104']"),
                hash("keys = ['a', 'b']\nips = ['::1', '10.0.0.0/8']")
            );
        }
    }

    #[test]
    fn explain_shows_both_lists() {
        let many: Vec<_> = (0..7).map(|it| format!("\"k{it}\"")).collect();
        let lists = format!("[allow]\nips = \"10.0.0.0/8\"\n[ban]\nkeys = [{}]\n", many.join(", "));
        let config = read(&lists).expect("a valid file");
        let text = explain(&config, None).expect("an explanation");
        for line in [
            "Always allowed, and charged nowhere, ahead of every limit: `10.0.0.0/8`.\n",
            "Banned, for the reason `banned`, ahead of every limit: `k0`, `k1`, `k2`, `k3`, `k4` \
             and 2 more.\n",
        ] {
            assert!(text.contains(line), "{text}");
        }
        let text = explain(&read("").expect("a valid file"), None).expect("an explanation");
        assert!(!text.contains("ahead of every limit"), "{text}");
    }

    #[test]
    fn rejects_invalid_networks_with_a_hint() {
        let refused = |ip: &str| only_error(&format!("[ban]\nips = [\"192.0.2.1\",\n\"{ip}\"]\n"));
        for (ip, why) in [
            ("10.1.2.3/8", "has host bits set; write `10.0.0.0/8`"),
            ("2001:db8::1/32", "write `2001:db8::/32`"),
            ("10.0.0.0/33", "0 to 32 bits"),
            ("10.0.0.0/+8", "0 to 32 bits"),
            ("10.0.0", "is not an address or a network"),
            ("example.com", "is not an address or a network"),
            ("", "is not an address or a network"),
            ("::ffff:0.0.0.0/95", "is wider than the IPv4 addresses"),
        ] {
            let (line, _, message) = refused(ip);
            assert!(line == Some(3) && message.contains(why), "{ip}: {line:?} {message}");
        }
    }

    #[test]
    fn rejects_an_entry_of_both_lists_and_names_both_lines() {
        for (lists, lines, why) in [
            ("[allow]\nkeys = \"a\"\n[ban]\nkeys = \"a\"\n", (4, 2), "both allowed and banned"),
            ("[ban]\nips = \"::1\"\n[allow]\nips = \"::1\"\n", (2, 4), "both allowed and banned"),
        ] {
            let (line, other, message) = only_error(lists);
            assert_eq!((line, other), (Some(lines.0), Some(lines.1)), "{message}");
            assert!(message.contains(why), "{message}");
        }
    }

    #[test]
    fn rejects_empty_lists_and_invalid_keys() {
        let bytes_max = limiter::internals::KEY_BYTES_MAX;
        let bounds = format!("is not 1 to {bytes_max} bytes long");
        for (lists, why) in [
            ("[ban]\n", "`[ban]` is empty"),
            ("[allow]\nkeys = []\n", "`keys` is empty; leave it out"),
            ("[allow]\nkeys = \"\"\n", &*bounds),
            ("[allow]\nips = [7]\n", "takes a list of strings"),
        ] {
            assert!(only_error(lists).2.contains(why), "{lists}");
        }
        let longest = "k".repeat(bytes_max);
        assert!(read(&format!("[ban]\nkeys = \"{longest}\"\n")).is_ok());
        assert!(only_error(&format!("[ban]\nkeys = \"{longest}k\"\n")).2.contains(&bounds));
    }
}
