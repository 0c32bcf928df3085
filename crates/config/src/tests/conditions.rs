//! Conditions with lists and wildcards, and lists from files.

use super::*;

const FILE: &str = "{ file = '{node}.txt' }";
/// Each place for a list, with two valid entries.
const PLACES: [(&str, [&str; 2]); 5] = [
    ("endpoint = LIST", ["POST /login.*", "a#b"]),
    ("match = { agent = LIST }", ["*Bot*", "café (a ; b)*"]),
    ("[[limit.override]]\nunlimited = true\nips = LIST", ["10.0.0.0/8", "::1"]),
    ("[allow]\nips = LIST", ["10.0.0.0/8", "::1"]),
    ("[ban]\nips = LIST", ["10.0.0.0/8", "::1"]),
];

fn with_list(lines: &str, list: &[u8]) -> Result<Config, String> {
    let text = format!("{ONE_LIMIT}{}\n", lines.replace("LIST", FILE));
    let mut unread = Some(list.to_vec());
    let config =
        parse_with_lists(text.as_bytes(), Path::new("etc/c.toml"), &node("a"), &mut |_| {
            Ok(unread.take().expect("a file is read once"))
        });
    config.map_err(|errors| errors.without_source().to_string())
}

#[test]
fn a_file_means_the_same_as_its_entries_however_it_is_saved() {
    for (place, [one, two]) in PLACES {
        let hash = |lines: &str, list: &[u8]| with_list(lines, list).unwrap().plan.fingerprint();
        let inline = hash(&place.replace("LIST", &format!("['{one}', '{two}']")), b"");
        for text in [
            format!("{one}\n{two}"),
            format!("{two}\r{one}\r{two}\r"),
            format!(
                "\u{feff}# ours\r\n\r\n  {one}\t# why\r\n\u{feff}# theirs\r\n{two}\u{a0}\r\n\u{1a}"
            ),
        ] {
            let marked = format!("\u{feff}{text}");
            let utf16: Vec<_> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!([hash(place, text.as_bytes()), hash(place, &utf16)], [inline; 2], "{text}");
        }
        assert_ne!(hash(place, one.as_bytes()), inline, "hosts with other lists must differ");
    }
    with_list("ips = LIST\n[ban]\nips = LIST", b"; feed\n10.0.0.0/8 ; case 7\n").unwrap();
}

#[test]
fn a_list_mixes_entries_and_files() {
    for (place, [one, two]) in PLACES {
        let hash = |list: &str| {
            with_list(&place.replace("LIST", list), two.as_bytes()).unwrap().plan.fingerprint()
        };
        assert_eq!(hash(&format!("[LIST, '{one}', LIST]")), hash(&format!("['{one}', '{two}']")));
    }
    let error = with_list("ips = ['::1', LIST]", b"").unwrap_err();
    assert!(error.contains("the list is empty"), "a failed download hides in a list: {error}");
    let former = with_list("[ban]\nips = ['::1', LIST]", b"::2").unwrap();
    let blank = with_list("[ban]\nips = ['::1', '::3', LIST]", b"").unwrap();
    assert_eq!(blank.keeping_bans_of(&former.plan).lists.ban.len(), 3);
}

#[test]
fn only_words_turn_bare_names_into_words() {
    let words_of = |lines| {
        let plan = with_list(lines, b"Bot\nspider/2\ncurl/*").unwrap().plan;
        let lists = plan.limits()[0].selector().match_lists();
        Vec::from_iter(lists["agent"].iter().filter(|it| it.is_word).map(|it| it.text)).join(" ")
    };
    assert_eq!(words_of("match.agent = LIST"), "");
    assert_eq!(words_of("match.agent.words = LIST"), "Bot spider/2");
    assert_eq!(words_of("match.agent = ['A', { words = ['B', LIST] }]"), "B Bot spider/2");
    for (lines, part) in [
        ("match.agent.words = 'bots.txt'", "takes a list"),
        ("match.agent = { file = 'a.txt', words = true }", "stands alone"),
        ("match.agent.words = []", "is empty"),
        ("match.agent.words = LIST", "a.txt:2: this word has no letter"),
        ("endpoint.words = ['a']", "must name a file"),
    ] {
        let error = with_list(lines, b"Bot\n*\n").unwrap_err();
        assert!(error.contains(part), "{lines}: {error}");
    }
}

#[test]
fn a_published_list_that_cannot_match_gets_advice() {
    let warnings = |list: &str, file: &str| {
        let lines = format!("match.user_agent = {list}");
        with_list(&lines, file.as_bytes()).unwrap().warnings.concat()
    };
    let names = "OneBot\nOtherBot\nspider/2.0\n";
    assert!(warnings("LIST", names).contains("(2 of 3 entries); to find names within it"));
    assert_eq!(warnings("{ words = LIST }", names), "");
    assert_eq!(warnings("LIST", "node\n*bot*\n"), "");
    let outnumbered: String = (0..21).map(|it| format!("bot{it}\n*a{it}*\n*b{it}*\n")).collect();
    assert!(warnings("LIST", &outnumbered).contains("21 of 63"));
    for list in ["LIST", "{ words = LIST }"] {
        let robots = "User-agent: OneBot\nDisallow: /\n\nUser-agent: *\nAllow: /\n";
        assert!(warnings(list, robots).contains("`robots.txt`"));
        for other in ["[\"OneBot\"]", "OneBot,Maker", "- OneBot", "404: Not Found"] {
            assert!(warnings(list, other).contains("one bare name on each line"), "{other}");
        }
    }
    for json in ["{\n \"prefixes\": [\n{\"ipv4Prefix\": \"10.0.0.0/8\"}]}", "\u{feff}[\"::1\"]"] {
        let error = with_list("[allow]\nips = LIST", json.as_bytes()).unwrap_err();
        assert_eq!(error.matches("list.json > list.txt").count(), 1, "{error}");
    }
}

#[test]
fn a_file_without_entries_is_refused_unless_it_has_only_bans() {
    let others = PLACES[..4].iter().map(|(place, _)| *place);
    for place in others.chain(["ips = LIST\n[ban]\nips = LIST"]) {
        for text in ["", "\n \n", "# 10.0.0.0/8\n"] {
            let error = with_list(place, text.as_bytes()).unwrap_err();
            assert!(error.contains("etc/a.txt: the list is empty"), "{error}");
        }
    }
}

#[test]
fn a_file_of_comments_lifts_all_bans_and_a_blank_one_lifts_none() {
    let (ban, _) = PLACES[4];
    let former = with_list(ban, b"192.0.2.7\n10.0.0.0/8\n").unwrap();
    for (text, is_blank) in
        [("# none", false), ("\n; none\n", false), ("", true), ("\u{feff}\r\n", true)]
    {
        let started = with_list(ban, text.as_bytes()).unwrap();
        assert_eq!((started.plan.lists().ban.len(), started.warnings.len()), (0, is_blank.into()));
        let reloaded = started.keeping_bans_of(&former.plan);
        assert_eq!(reloaded.plan.lists().ban.len(), if is_blank { 2 } else { 0 }, "{text:?}");
        let changed =
            former.setting_values().differing(&reloaded.setting_values(), Applied::AtReload);
        assert_eq!(changed.is_empty(), is_blank, "{text:?}");
    }
}

#[test]
fn a_blank_file_keeps_no_ban_that_the_configuration_itself_lifts() {
    let former = with_list("[ban]\nkeys = 'ann'\nips = LIST", b"192.0.2.7\n10.0.0.0/8\n").unwrap();
    let new = with_list("[allow]\nips = '192.0.2.7'\n[ban]\nips = LIST", b"").unwrap();
    let kept = Subject::Network("10.0.0.0/8".parse().unwrap());
    assert_eq!(new.keeping_bans_of(&former.plan).plan.lists().ban, [kept]);
}

#[test]
fn an_error_names_the_file_and_the_line() {
    for (place, entry, why) in [
        (0, "/users/:id", "write `/users/{id}`"),
        (0, "GET /*", "cut short"),
        (1, "*", "cut short"),
        (1, "\"*bot*\",", "quotes"),
        (1, "<html>502</html>", "error page"),
        (1, "*bot\u{1}", "invisible"),
        (2, "10.1.2.3/8", "write `10.0.0.0/8`"),
        (4, "192.0.0.0/2", "cut short"),
    ] {
        let read = |end| with_list(PLACES[place].0, format!("# a\r\n\r\n{entry}{end}").as_bytes());
        let error = read("").unwrap_err();
        assert!(error.contains("etc/a.txt:3: ") && error.contains(why), "{error}");
        assert_eq!(read("\n").is_ok(), why == "cut short", "{entry}");
    }
}

#[test]
fn an_invalid_condition_is_shown_in_its_line() {
    for (lines, line, why) in [
        ("endpoint = []", 4, "is empty"),
        ("endpoint = ['/a',\n'/b/**']", 5, "write `/b/*`"),
        ("match = {}", 4, "is empty"),
        ("match = '*bot*'", 4, "takes a table"),
        ("match = { a = [] }", 4, "is empty"),
        ("match = { a = '' }", 4, "use `absent`"),
        ("match = { ip = '10.*' }", 4, "`ips`"),
        ("present = 'endpoint'", 4, "is no attribute"),
        ("ips = { path = 'a' }", 4, "must name a file"),
        ("present = 'a'\n[[limit.override]]\ndeny = true\nabsent = 'a'", 7, "no request can match"),
    ] {
        let errors = refused(&format!("{ONE_LIMIT}{lines}"));
        let [error] = errors.errors() else { panic!("{errors}") };
        assert!(error.line() == Some(line) && error.message().contains(why), "{errors}");
    }
}

#[test]
fn all_conditions_are_explained_and_written_back() {
    let lines = "endpoint = ['GET *.css', '/*/raw/*']\nmatch = { 'a:1' = LIST }\npresent = 'p'\nabsent = 'key'\nkey = '{ip}'\n[request]\nkey = 'gateway'\nattributes = { 'a:1' = 'gateway', p = 'gateway' }";
    let config = with_list(lines, b"*bot*\nx\"y\n").unwrap();
    assert_eq!(config.warnings, [""; 0]);
    assert_eq!(accepted(&write_limits(&config.plan)).plan.fingerprint(), config.plan.fingerprint());
    let text = Vec::from_iter(explain(&config, None).unwrap().split_whitespace()).join(" ");
    for part in
        ["`/*/raw/*` or `GET *.css`", "`a:1` matches `*bot*` or", "`p` is present", "key is absent"]
    {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn an_entry_that_is_not_in_normal_form_draws_a_warning_and_changes_no_mode() {
    let config = with_list("endpoint = LIST", "GET */café\n/a\n".as_bytes()).unwrap();
    assert!(config.warnings[0].contains("write `GET */caf%C3%A9`"), "{:?}", config.warnings);
    let config = with_list("endpoint = LIST", b"//a\n/b\n").unwrap();
    assert_eq!(config.live.paths, wire::path::Paths::Normal);
}
