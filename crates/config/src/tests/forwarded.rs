//! Sends forwarded requests through a file's reader and limiter, on virtual time.

use limiter::internals::ResponsePart::{Head, Whole};
use limiter::internals::{Ambiguity, CheckedReadings, InvalidToken, Objection, READINGS_MAX};
use limiter::{Answer, Limiter, Op, Request, StoreConfig, Verdict, WhenFull};
use wire::forwarded::{RawRequest, RequestReader};

use super::{accepted, refused};

const SECOND: u64 = 1_000_000_000;

pub(super) struct Site {
    reader: RequestReader,
    limiter: Limiter,
    now_ns: u64,
}

impl Site {
    pub(super) fn new(file: &str) -> Self {
        let config = accepted(file);
        let when_full = WhenFull::Overflow;
        let store = StoreConfig::new(1 << 24, [5; 16])
            .with_entries_max(config.memory.max_entries)
            .with_when_full(when_full);
        Self {
            reader: config.live.request,
            limiter: Limiter::new(config.plan, store),
            now_ns: SECOND,
        }
    }

    /// Checks `METHOD TARGET|header: value|...`, and returns the verdict and the token for a report.
    pub(super) fn check(&self, text: &str) -> Result<(Verdict<'_>, Vec<u8>), Ambiguity> {
        let checked = self.send(text)?;
        let Answer::Decided(decision) = checked.answer else { panic!("deferred") };
        Ok((decision.verdict, checked.report.token))
    }

    pub(super) fn objection(&self, text: &str) -> Option<Objection> {
        match self.send(text) {
            Ok(checked) => checked.shadow_ambiguity.map(Objection::Shadow),
            Err(ambiguity) => Some(Objection::Enforced(ambiguity)),
        }
    }

    /// The checks that each rule has allowed so far.
    pub(super) fn allowed(&self) -> Vec<u64> {
        self.limiter.counts().rules.iter().map(|it| it.allowed).collect()
    }

    /// The gateway also adds each line as a value, so `cost:2` is a cost.
    fn send(&self, text: &str) -> Result<CheckedReadings<'_>, Ambiguity> {
        let mut lines = text.split('|');
        let (method, target) = lines.next().unwrap().split_once(' ').unwrap();
        let headers = lines.map(|line| line.split_once(':').unwrap());
        let headers: Vec<_> = headers.map(|(name, it)| (name.as_bytes(), it.as_bytes())).collect();
        let request = RawRequest {
            method: method.as_bytes(),
            target: target.as_bytes(),
            address: b"192.0.2.7",
            headers: &headers,
            added: &headers,
            ..RawRequest::default()
        };
        self.limiter.check_readings(self.now_ns, &self.reader.read(&request), false)
    }

    /// How many of ten requests pass, if each gets a response of 400 bytes with `status`.
    pub(super) fn answered(&self, text: &str, status: u16) -> usize {
        let passes = |_: &_| {
            let (verdict, token) = self.check(text).unwrap();
            if verdict.allowed && !token.is_empty() {
                self.limiter.report(self.now_ns, &token, status, Whole { bytes: 400 }).unwrap();
            }
            verdict.allowed
        };
        (0..10).filter(passes).count()
    }

    pub(super) fn served(&self, text: &str) -> usize {
        self.answered(text, 200)
    }

    fn wait_s(&self) -> u64 {
        self.check("GET /").unwrap().0.retry_after.to_secs().unwrap()
    }
}

/// A limit of three a minute.
pub(super) fn limit(name: &str, settings: &str) -> String {
    format!("[[limit]]\nname = '{name}'\nrate = '3/min'\n{settings}\n")
}

/// Makes a file valid whose other limits skip some callers, and denies nobody.
const AMPLE: &str = "[[limit]]\nname = 'ample'\nkey = '*'\nrate = '9999/s'\n";

fn keyed_by(source: &str, settings: &str) -> Site {
    Site::new(&format!("request.key = '{source}'\n{}\n{AMPLE}", limit("l", settings)))
}

#[test]
fn an_absent_key_is_like_an_absent_attribute() {
    assert_eq!(keyed_by("header:k", "").served("GET /|k:"), 10);
    assert_eq!(keyed_by("header:k", "missing = 'deny'").served("GET /"), 0);
    let anonymous = keyed_by("header:k", "key = '{ip}'\nabsent = ['key']");
    assert_eq!(["GET /", "GET /|k:a", "GET /|k:a|k:"].map(|it| anonymous.served(it)), [3, 10, 0]);
}

#[test]
fn two_keys_are_refused_only_where_an_enforced_limit_would_count_them() {
    let site = keyed_by("query:k", "endpoint = '/api'\n[allow]\nkeys = ['vip']");
    assert_eq!(site.check("GET /api?k=a&k=b"), Err(Ambiguity::TwoKeys));
    assert_eq!(site.check("GET /api?k=vip&k=b"), Err(Ambiguity::TwoKeys));
    assert_eq!(site.served("GET /api?k=vip"), 10);
    assert_eq!(site.served("GET /api?k=a&k=a"), 3);
    assert_eq!(site.served("GET /page?k=a&k=b"), 10);
    assert_eq!(keyed_by("query:k", "shadow = true").served("GET /?k=a&k=b"), 10);
}

#[test]
fn a_repeated_cookie_counts_for_each_value_and_once_for_the_address() {
    let others = "[[limit]]\nname = 'ip'\nkey = '{ip}'\nrate = '5/h'\n[ban]\nkeys = ['bad']";
    let site = keyed_by("cookie:s", others);
    assert_eq!(site.served("GET /|cookie:s=a; s=b"), 3);
    for cookies in ["s=b", "s=new; s=a", "s=a; s=new", "s=new; s=bad"] {
        assert_eq!(site.served(&format!("GET /|cookie:{cookies}")), 0, "{cookies}");
    }
    assert_eq!(site.served("GET /|cookie:s=new"), 2);
}

#[test]
fn too_many_values_are_refused_only_where_an_enforced_limit_reads_them() {
    let cookies =
        |count| (0..count).map(|it| format!("|cookie:id={it}")).collect::<Vec<_>>().concat();
    let limits = limit("l", "endpoint = '/shop'\nkey = '{id}'")
        + &limit("trial", "key = '{id}'\nshadow = true");
    let site = Site::new(&format!("request.attributes.id = 'cookie:id'\n{limits}{AMPLE}"));
    assert_eq!(site.served(&format!("GET /shop{}", cookies(READINGS_MAX))), 3);
    let many = cookies(READINGS_MAX + 1);
    assert_eq!(site.check(&format!("GET /shop{many}")), Err(Ambiguity::TooManyValues));
    assert_eq!(site.served(&format!("GET /compare{many}")), 10);
}

#[test]
fn an_override_helps_only_if_every_reading_meets_it() {
    for quota in ["unlimited = true", "rate = '100/s'"] {
        let exception = format!("[[limit.override]]\nendpoint = ['GET /health', '*.css']\n{quota}");
        let site = Site::new(&limit("l", &exception));
        assert_eq!(site.served("GET /page"), 3);
        for line in ["GET /health?a=1", "HEAD /health", "GET /a%20b.css"] {
            assert_eq!(site.served(line), 10, "{line}");
        }
        for path in ["/HEALTH", "/health/", "//health", "/health;a", "/page;.css", "/page?.css"] {
            assert_eq!(site.served(&format!("GET {path}")), 0, "{path}");
        }
    }
}

#[test]
fn the_spellings_of_an_endpoint_share_its_bucket() {
    let limit = limit("l", "endpoint = '/a/*'\nkey = '{endpoint}'");
    let site = Site::new(&limit);
    assert_eq!(site.served("GET /a/b@"), 3);
    for line in ["GET /A/B@/", "HEAD /a;v/b%40;w", "GET //a%2f%62@"] {
        assert_eq!(site.served(line), 0, "{line}");
    }
    assert_eq!(["POST /a/c", "FOO /a/c", "BAR /a/c"].map(|it| site.served(it)), [3, 3, 0]);
    let site = Site::new(&format!("request.case_sensitive_paths = true\n{limit}"));
    let served = ["GET /a/b", "GET /a/b/", "GET /a/B", "GET /A/b"].map(|it| site.served(it));
    assert_eq!(served, [3, 0, 3, 10]);
}

#[test]
fn failures_on_one_path_close_all_paths_and_start_a_lockout() {
    let settings = "count = { status = [401], endpoint = 'POST /login' }\nlockout = ['1h']";
    let mut site = Site::new(&limit("l", settings));
    let (verdict, token) = site.check("GET /").unwrap();
    assert_eq!((verdict.limit, token), (None, vec![]), "no headers, and no report");
    assert_eq!(site.answered("POST /login", 200), 10);
    assert_eq!(site.answered("POST /login", 502), 10);
    assert_eq!(site.answered("POST /LOGIN;a", 401), 3);
    assert_eq!(site.wait_s(), 3_600);
    site.now_ns += 3_600 * SECOND;
    assert_eq!(site.served("GET /"), 10);
}

#[test]
fn a_debit_still_starts_no_lockout_in_a_limit_without_count() {
    let site = Site::new(&limit("l", "unit = 'failures'\nlockout = ['1h']"));
    let debit = Request::check(b"", b"192.0.2.7").with_op(Op::Debit).with_unit_cost(b"failures", 5);
    site.limiter.decide(site.now_ns, &debit).unwrap();
    assert_eq!([site.wait_s(), site.wait_s()], [40, 40]);
}

#[test]
fn bytes_count_until_none_is_left() {
    let site = Site::new(&limit("l", "burst = 1000\ncount = { bytes = true, status = 200 }"));
    assert_eq!(site.answered("GET /", 404), 10);
    assert_eq!(site.served("GET /"), 3);
}

#[test]
fn a_token_outlasts_a_reload_but_no_damage() {
    let counting = limit("l", "burst = 1\ncount.status = 404");
    let site = Site::new(&counting);
    let (_, token) = site.check("GET /").unwrap();
    for at in 0..token.len() {
        let mut damaged = token.clone();
        damaged[at] ^= 1;
        assert_eq!(site.limiter.report(SECOND, &damaged, 404, Head), Err(InvalidToken));
        assert_eq!(site.limiter.report(SECOND, &token[..at], 404, Head), Err(InvalidToken));
    }
    site.limiter.replace(SECOND, accepted(&(limit("new", "") + &counting)).plan).unwrap();
    site.limiter.report(SECOND, &token, 404, Head).unwrap();
    assert_eq!(site.served("GET /"), 0);
}

#[test]
fn cookies_cannot_push_a_bucket_out_of_the_token() {
    let others = limit("b", "count.status = 401") + &limit("c", "count.status = 403");
    let site = keyed_by("cookie:s", &format!("count.status = 404\n{others}"));
    let cookies: Vec<_> = (0..11).map(|it| format!("|cookie:s={it}")).collect();
    assert_eq!(site.answered(&format!("GET /{}", cookies[1..].concat()), 403), 3);
    assert_eq!(site.check(&format!("GET /{}", cookies.concat())), Err(Ambiguity::TooManyValues));
}

#[test]
fn only_refusals_for_the_limit_lead_to_a_block() {
    let ban = limit("ban", "count.refusals = 'pace'\nlockout = ['1h']");
    for (pace, wait_s) in [
        (limit("pace", ""), 3_600),
        (limit("pace", "burst = 8"), 20),
        (limit("pace", "shadow = true") + &limit("other", ""), 20),
        (limit("pace", "lockout = ['1m']"), 60),
        ("[[limit]]\nname = 'pace'\nendpoint = '/a'\ndeny = true\n".into(), 0),
    ] {
        // Only with this line does a file accept a `count` that can count nothing.
        let site = Site::new(&format!("{pace}{ban}{}", crate::table::conflicts::COPIED_LISTS));
        site.served("GET /a");
        assert_eq!(site.wait_s(), wait_s, "{pace}");
    }
}

#[test]
fn refusals_count_for_plain_checks_too_and_never_for_another_key() {
    let site = Site::new(
        &(limit("pace", "") + &limit("ban", "count.refusals = 'pace'\nlockout = ['1h']")),
    );
    let [ann, bob] = [b"ann", b"bob"].map(|key| Request::check(b"", key));
    site.limiter.decide(SECOND, &ann.clone().with_cost(3)).unwrap();
    for _ in 0..10 {
        site.limiter.decide_together(SECOND, &[ann.clone(), bob.clone()]).unwrap();
    }
    assert!(site.limiter.decide(SECOND, &bob).unwrap().verdict.allowed);
    let names = [(); 4].map(|()| site.limiter.decide(SECOND, &ann).unwrap().verdict.limit_name);
    assert_eq!(names, ["pace", "pace", "pace", "ban"]);
}

/// Callers without failures have no entry, and once shared the spent overflow bucket.
#[test]
fn guessers_who_fill_the_store_deny_nobody_else() {
    let site = Site::new(&format!(
        "request.key = 'header:k'\nmemory.max_entries = 64\n{}",
        limit("l", "count.status = 401\npresent = 'key'")
    ));
    for guesser in 0..2_000 {
        site.answered(&format!("GET /|k:{guesser}"), 401);
    }
    assert_eq!(["GET /|k:1999", "GET /|k:honest"].map(|it| site.served(it)), [0, 10]);
}

#[test]
fn a_request_is_unmatched_if_one_spelling_is() {
    let site =
        Site::new(&format!("unmatched = 'deny'\n{}", limit("l", "endpoint = ['*.css', '/a']")));
    assert_eq!(["GET /admin;.css", "GET /A/"].map(|it| site.served(it)), [0, 3]);
}

#[test]
fn an_unmatched_request_is_not_explained_as_one_that_lacks_its_key() {
    let limits = limit("a", "shadow = true") + &limit("b", "endpoint = '/b'");
    let site = Site::new(&format!("unmatched = 'deny'\n{limits}"));
    let request =
        RawRequest { method: b"GET", target: b"/", address: b"192.0.2.7", ..RawRequest::default() };
    let why = site.limiter.why_readings(SECOND, &site.reader.read(&request)).unwrap();
    assert_eq!(why.treatments.iter().map(|it| it.bucket).collect::<Vec<_>>(), [None]);
}

#[test]
fn a_router_may_ignore_the_slash_but_not_the_case() {
    let exemption = "[[limit.override]]\nendpoint = '/users/me'\nunlimited = true";
    let site = Site::new(&limit("l", &format!("endpoint = '/users/{{id}}'\n{exemption}")));
    assert_eq!(site.served("GET /users/ME/"), 3);
}

#[test]
fn a_further_cookie_hides_no_refusal() {
    let site = keyed_by("cookie:s", &limit("ban", "count.refusals = 'l'\nlockout = ['1h']"));
    let names =
        (0..7).map(|it| site.check(&format!("GET /|cookie:s=a; s={it}")).unwrap().0.limit_name);
    assert_eq!(names.collect::<Vec<_>>()[5..], ["l", "ban"]);
}

#[test]
fn shadow_limits_refuse_no_number_of_values() {
    let settings = "count.status = 404\nshadow = true\n";
    let site =
        keyed_by("header:k", &[settings, &limit("b", settings), &limit("c", settings)].concat());
    for count in [READINGS_MAX, READINGS_MAX + 1] {
        let lines: Vec<_> = (0..count).map(|it| format!("|k:{it}")).collect();
        assert_eq!(site.served(&format!("GET /{}", lines.concat())), 10);
    }
}

#[test]
fn a_faulty_setting_says_what_to_write() {
    let sources: Vec<_> = (0..15).map(|it| format!("a{it} = 'gateway'\n")).collect();
    for (settings, advice) in [
        ("status = [401]", "`count = { status = [401] }`"),
        ("count = {}", "names nothing to count"),
        ("count.status = ['4xx']", "100 to 599"),
        ("count.status = []", "100 to 599"),
        ("count.status = 401\nunit = 'requests'", "drop `unit`"),
        ("count.status = 401\nexact = true", "drop `exact`"),
        ("count = { refusals = 'other', bytes = true }", "stands alone"),
        ("count.refusals = 'l'", "its own refusals"),
        ("count.refusals = 'typo'", "no limit `typo`"),
        ("count.refusals = 'other'\nkey = '{ip}'", "the same `key`"),
        ("[request]\nkey = 'X-Api-Key'", "write `header:NAME`"),
        ("[request]\nkey = 'header:A, B'", "one plain name"),
        ("[request.attributes]\nip = 'header:X-Real-IP'", "always sends `ip`"),
        (&format!("[request.attributes]\n{}", sources.concat()), "room for 14"),
    ] {
        let message = refused(&(limit("other", "") + &limit("l", settings))).to_string();
        assert!(message.contains(advice), "{message}");
    }
}
