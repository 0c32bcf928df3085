//! Sends a node minutes of traffic on virtual time, and reads its findings.

use limiter::Request;
use limiter::internals::ResponsePart;
use serving::node::Submission;
use serving::node::forwarded::ResponseEnd;
use serving::node::labels::ListenerKind;
use wire::forwarded::RawRequest;
use wire::forwarded::ResponseStatus;

use super::*;

const BY_ADDRESS: &str = "[[limit]]\nname = 'per-address'\nkey = '{ip}'\nrate = '999/s'\n";
/// Its second limit makes the file valid, and needs nothing from a check.
const BY_KEY: &str = "[[limit]]\nname = 'per-key'\nrate = '999/s'\n\
                      [[limit]]\nname = 'all'\nkey = '*'\nrate = '999/s'\n\
                      [request]\nkey = 'header:X-Api-Key'\n";
const FAILURES: &str = "[[limit]]\nname = 'failures'\nrate = '5/h'\ncount = { status = 401 }\n";
const LOGIN: &str = "[[limit]]\nname = 'login'\nendpoint = 'POST /login'\nrate = '5/h'\n";
const JOBS: &str = "[[limit]]\nname = 'jobs'\nkey = '*'\nconcurrency = 9999\n";

const HEALTH_CHECK: RawRequest<'_> = RawRequest {
    method: b"GET",
    target: b"/healthz",
    address: b"10.0.0.1",
    host: b"",
    headers: &[],
    added: &[],
    wants_statuses: false,
};
const ANONYMOUS: RawRequest<'_> = RawRequest { method: b"POST", target: b"/", ..HEALTH_CHECK };
const KEYED: RawRequest<'_> = RawRequest { headers: &[(b"x-api-key", b"ann")], ..ANONYMOUS };
const RELAYED: RawRequest<'_> =
    RawRequest { headers: &[(b"x-forwarded-for", b"192.0.2.1"), KEYED.headers[0]], ..ANONYMOUS };
const ALSO_RELAYED: RawRequest<'_> =
    RawRequest { headers: &[(b"x-forwarded-for", b"192.0.2.2"), KEYED.headers[0]], ..ANONYMOUS };
const RESTORED: RawRequest<'_> = RawRequest { address: b"192.0.2.1", ..RELAYED };

/// Requests, each with its number in a second.
type Traffic<'t> = &'t [(u64, RawRequest<'t>)];

struct Site {
    node: Arc<Node>,
    diagnosis: Diagnosis,
    now_ns: u64,
    listener: ListenerKind,
    reports_responses: bool,
    has_had_notice: bool,
    log: Vec<String>,
}

impl Site {
    fn new(file: &str) -> Self {
        let mut site = Self {
            node: Node::with_burst(1),
            diagnosis: Diagnosis::default(),
            now_ns: 0,
            listener: ListenerKind::Spoe,
            reports_responses: true,
            has_had_notice: false,
            log: Vec::new(),
        };
        site.reload(file);
        site.end_second();
        site
    }

    fn reload(&self, file: &str) {
        let host = config::HostContext { name: "a".into(), environment: Default::default() };
        let config = config::parse(file.as_bytes(), "test.toml".as_ref(), &host).unwrap();
        self.node.limiter().replace(self.now_ns, config.plan).unwrap();
        self.node.apply(config.live);
    }

    /// Returns the notices after `seconds` of `traffic`.
    fn serve(&mut self, seconds: u64, traffic: Traffic<'_>) -> String {
        for _ in 0..seconds {
            for (count, request) in traffic {
                (0..*count).for_each(|_| self.forward(request));
            }
            self.end_second();
        }
        self.notices()
    }

    /// Returns the notices after two minutes, in which 40 visitors come through 7 servers of a CDN.
    /// `send` gets the addresses of both, and returns the counted address and the headers.
    fn serve_visitors(
        &mut self,
        send: impl Fn(&str, &str) -> (String, Vec<(&'static str, String)>),
    ) -> String {
        for at in 0..360 {
            let visitor = format!("192.0.2.{}", at % 40);
            let (address, headers) = send(&visitor, &format!("203.0.113.{}", at % 7));
            let headers =
                Vec::from_iter(headers.iter().map(|it| (it.0.as_bytes(), it.1.as_bytes())));
            self.forward(&RawRequest {
                address: address.as_bytes(),
                headers: &headers,
                ..ANONYMOUS
            });
            if at % 3 == 2 {
                self.end_second();
            }
        }
        self.notices()
    }

    /// Like [`Self::serve`], with one plain check in each second.
    fn check(&mut self, seconds: u64, endpoint: &str) -> String {
        let check = Request::check(endpoint.as_bytes(), b"ann");
        for _ in 0..seconds {
            self.node.decide(self.now_ns, &check, ListenerKind::Udp).unwrap();
            self.end_second();
        }
        self.notices()
    }

    /// Sends `count` requests that take slots.
    fn take_slots(&self, count: u64) {
        for _ in 0..count {
            let submitted = self.node.submit_forwarded_until(
                ResponseEnd::Reported,
                self.now_ns,
                &ANONYMOUS,
                ListenerKind::Envoy,
                None,
            );
            assert!(matches!(submitted, Ok(Submission::Decided(it)) if it.is_allowed()));
        }
    }

    /// Whether the status says that `jobs` does not hold. Its finding and its health must agree.
    #[track_caller]
    fn lacks_slots(&self) -> bool {
        let has_notice = self.notices().contains("no_slots: concurrency is not limited by `jobs`");
        assert_eq!(self.node.limits_without_slots() == ["jobs"], has_notice);
        has_notice
    }

    fn forward(&self, request: &RawRequest<'_>) {
        let Self { node, now_ns, .. } = self;
        let listener = self.listener;
        let Ok(Submission::Decided(answer)) =
            node.submit_forwarded(*now_ns, request, listener, None)
        else {
            panic!("a standalone node decides at once");
        };
        if self.reports_responses && !answer.report.is_empty() {
            let status = ResponseStatus { http: 200, grpc: b"" };
            node.report_response(*now_ns, &answer.report, status, ResponsePart::Head, listener);
        }
    }

    fn end_second(&mut self) {
        self.now_ns += 1_000_000_000;
        self.log.extend(self.diagnosis.poll(&self.node, self.now_ns));
        self.has_had_notice |= !self.notices().is_empty();
    }

    fn notices(&self) -> String {
        let findings = self.node.findings().into_iter();
        Vec::from_iter(findings.map(|it| format!("{}: {}", it.kind.name(), it.text()))).join("\n")
    }
}

#[track_caller]
fn assert_only_notice(notices: &str, kind: &str, words: &str) {
    let is_right = notices.starts_with(kind) && notices.contains(words) && !notices.contains('\n');
    assert!(is_right, "{notices:?}");
}

#[test]
fn a_proxys_address_is_noticed_until_the_gateway_or_the_node_restores_the_callers() {
    let shadow = format!("{BY_ADDRESS}shadow = true\n");
    let exempt = format!("{BY_KEY}[allow]\nips = '10.0.0.0/8'\n");
    for (file, name) in [(&*shadow, "`per-address`"), (&exempt, "in `[allow]`,"), (LOGIN, "login")]
    {
        let mut site = Site::new(file);
        site.serve(200, &[(20, RESTORED)]);
        let notices = site.serve(120, &[(1, HEALTH_CHECK), (3, RELAYED), (17, ALSO_RELAYED)]);
        assert_only_notice(&notices, "proxy_address", name);
        assert!(!notices.contains("10.0.0"), "{notices}");
        assert_eq!(site.serve(20, &[(20, RESTORED)]), "");
    }
    let mut site = Site::new(BY_ADDRESS);
    assert_ne!(site.serve(120, &[(1, HEALTH_CHECK), (2, RELAYED), (1, ALSO_RELAYED)]), "");
    site.reload(&format!("{BY_ADDRESS}[request]\ntrusted_proxies = '10.0.0.0/8'\n"));
    assert_eq!(site.serve(20, &[(2, RELAYED), (1, ALSO_RELAYED)]), "");
}

/// Traefik behind a CDN used to get the notice, although `ip_header` named each caller.
#[test]
fn over_http_only_an_address_among_the_senders_can_be_a_proxys() {
    for (address, senders, is_noticed) in [
        ("192.0.2.1", "203.0.113.9", false),
        ("2001:db8::1", "203.0.113.9, 10.0.0.1", false),
        ("192.0.2.1", "192.0.2.1, 10.0.0.1", false),
        ("203.0.113.9", "192.0.2.1, 203.0.113.9, 10.0.0.1", true),
        ("192.0.2.1, 10.0.0.1", "192.0.2.1, 10.0.0.1", true),
    ] {
        let mut site = Site { listener: ListenerKind::Http, ..Site::new(BY_ADDRESS) };
        let notices = site.serve_visitors(|visitor, _| {
            let [address, senders] = [address, senders].map(|it| it.replace("192.0.2.1", visitor));
            (address, vec![("x-forwarded-for", senders)])
        });
        assert_eq!(notices.starts_with("proxy_address"), is_noticed, "{address} after {senders}");
    }
}

/// nginx with `real_ip_header CF-Connecting-IP` used to get the notice.
#[test]
fn visitors_who_count_apart_get_no_notice_whatever_x_forwarded_for_says() {
    for (counted, senders, own_header, is_noticed) in [
        ("VISITOR", "CDN", "VISITOR", false),
        ("VISITOR", "203.0.113.1", "", false),
        ("VISITOR", "::ffff:10.0.0.5, VISITOR", "", false),
        ("CDN", "VISITOR", "VISITOR", true),
        ("CDN", "VISITOR, CDN", "CDN", true),
        ("10.0.0.1", "VISITOR", "10.0.0.1", true),
        ("10.0.0.1", "CDN", "VISITOR", true),
        ("unix:", "VISITOR", "", true),
    ] {
        let notices = Site::new(BY_ADDRESS).serve_visitors(|visitor, cdn| {
            let fill = |text: &str| text.replace("VISITOR", visitor).replace("CDN", cdn);
            let own = ("cf-connecting-ip", fill(own_header));
            (fill(counted), vec![("x-forwarded-for", fill(senders)), own])
        });
        assert_eq!(notices.starts_with("proxy_address"), is_noticed, "{counted} after {senders}");
    }
}

const OPTIONAL_KEY: &str = "request.key = 'header:X-Api-Key'\n\
    limit = [{ name = 'per-key', rate = '999/s', present = 'key' },\n\
             { name = 'guests', rate = '999/s', key = '{ip}', absent = ['key', 'staff'] }]";

#[test]
fn a_value_under_present_is_missing_only_until_it_has_come_once() {
    let mut site = Site::new(OPTIONAL_KEY);
    assert_eq!(site.serve(299, &[(1, ANONYMOUS)]), "");
    let found = site.serve(1, &[(1, ANONYMOUS)]);
    assert_only_notice(
        &found,
        "missing_attribute",
        "skip `per-key`, because no check has had `key`",
    );
    assert_eq!(site.check(1, "GET /"), found, "an operator's trial has no header");
    assert_eq!(site.serve(119, &[]), found);
    assert_eq!(site.serve(1, &[]), "", "the checks have ended");
    // The sample of this second is full before the key comes.
    assert_eq!(site.serve(1, &[(20, ANONYMOUS), (1, KEYED)]), "");
    site.reload(OPTIONAL_KEY);
    assert_eq!(site.serve(200, &[(9, ANONYMOUS)]), "");
    site.reload(&OPTIONAL_KEY.replace("X-Api-Key", "X-Api-Kye"));
    assert_only_notice(&site.serve(30, &[(10, KEYED)]), "missing_attribute", "`header:x-api-kye`");
}

#[test]
fn the_checks_and_values_of_the_peers_count_if_they_have_the_same_source() {
    let peer = |file: &str, request| {
        let mut site = Site::new(file);
        site.serve(1, &[(200, request)]);
        site.node.needed_values()
    };
    let other_source = OPTIONAL_KEY.replace("request.key = 'header:X-Api-Key'", "");
    let mut site = Site::new(OPTIONAL_KEY);
    site.serve(1, &[(100, ANONYMOUS)]);
    for (values, is_missing) in [
        (peer(&other_source.replace("['key', 'staff']", "'staff'"), KEYED), false),
        (peer(OPTIONAL_KEY, ANONYMOUS), true),
        (peer(OPTIONAL_KEY, KEYED), false),
    ] {
        site.node.learn_values(&values);
        site.diagnosis.missing_values.of_peers = values;
        assert_eq!(site.serve(1, &[]).contains("`per-key`"), is_missing);
    }
}

#[test]
fn an_override_needs_its_attribute_too_and_the_remedy_names_no_pattern() {
    let bots = "override = [{ name = 'bots', match.agent = '*secret*', deny = true }]\n";
    let mut site = Site::new(&format!("{BY_ADDRESS}{bots}"));
    let empty = RawRequest { added: &[(b"attr.agent", b"")], ..ANONYMOUS };
    let found = site.serve(3, &[(100, empty)]);
    assert_only_notice(&found, "missing_attribute", "`per-address/bots`");
    assert!(found.contains("[request.attributes]") && !found.contains("secret"), "{found}");
    assert_eq!(Vec::from_iter(site.node.undeclared_attributes().into_keys()), ["agent"]);
    for (op, rest) in [(limiter::Op::Peek, &*found), (limiter::Op::Check, "")] {
        let check = Request::check(b"GET /", b"k").with_attribute(b"agent", b"curl").with_op(op);
        site.node.decide(site.now_ns, &check, ListenerKind::Udp).unwrap();
        assert_eq!(site.serve(1, &[]), rest);
    }
    let mut site = Site::new(&format!("request.attributes.agent = 'gateway'\n{BY_ADDRESS}{bots}"));
    assert_eq!(site.serve(9, &[(100, empty)]), "", "a declared exception may be rare");
}

#[test]
fn only_the_checks_at_a_rules_endpoint_should_have_its_value() {
    let mut site = Site::new(&format!("{LOGIN}present = 'user'"));
    assert_eq!(site.serve(9, &[(100, ANONYMOUS)]), "");
    let login = RawRequest { target: b"/Login?next=/", ..ANONYMOUS };
    assert_only_notice(&site.serve(3, &[(100, login)]), "missing_attribute", "`user`");
}

#[test]
fn the_next_value_is_named_once_the_first_is_sent_and_an_exempt_check_ends_nothing() {
    let file = "[[limit]]\nname = 'l'\nrate = '9/s'\nkey = '{user}:{tenant}'\n\
                override = [{ endpoint = '/healthz', unlimited = true }]\n";
    let mut site = Site::new(file);
    let found = site.serve(2, &[(50, ANONYMOUS), (1, HEALTH_CHECK)]);
    assert_only_notice(&found, "missing_attribute", "`user`");
    let with_user = RawRequest { added: &[(b"attr.user", b"u")], ..ANONYMOUS };
    assert_only_notice(&site.serve(1, &[(1, with_user)]), "missing_attribute", "`tenant`");
    let with_both =
        RawRequest { added: &[(b"attr.user", b"u"), (b"attr.tenant", b"t")], ..ANONYMOUS };
    assert_eq!(site.serve(1, &[(1, with_both)]), "");
    assert_only_notice(&site.serve(70, &[(2, ANONYMOUS)]), "missing_attribute", "lack `user`");
    site.reload(&format!("{file}present = 'user'"));
    assert_eq!(site.serve(1, &[(1, ANONYMOUS)]), "", "the operator has followed the advice");
}

#[test]
fn the_values_that_are_awaited_have_a_bound() {
    let limit = |at| {
        format!("[[limit]]\nname = 'l{at}'\nendpoint = '/{at}'\nrate = '9/s'\npresent = 'a{at}'\n")
    };
    let site = Site::new(&String::from_iter((0..40).map(limit)));
    assert_eq!(site.node.needed_values().len(), 2 * limiter::internals::ATTRIBUTES_MAX);
}

#[test]
fn a_cost_in_a_unit_that_no_limit_has_is_found_until_it_ends() {
    let found_after = |site: &mut Site, unit: &str, cost| {
        let check = Request::check(b"", b"ann").with_unit_cost(unit.as_bytes(), cost);
        for _ in 0..CHECKS_MIN {
            site.node.decide(site.now_ns, &check, ListenerKind::Udp).unwrap();
            site.end_second();
        }
        site.notices()
    };
    let mut site = Site::new("[[limit]]\nname = 'llm'\nrate = '9000/s'\nunit = 'tokens'\n");
    for (unit, cost) in [("tokens", 40), ("", 1), ("token", 0)] {
        assert_eq!(found_after(&mut site, unit, cost), "", "{cost} {unit}");
    }
    for (unit, words) in [("token", "costs in `token` count"), ("", "costs in `requests` count")] {
        assert_only_notice(&found_after(&mut site, unit, 40), "missing_attribute", words);
        assert_eq!(site.serve(120, &[]), "");
    }
    (0..=NAMES_MAX).for_each(|at| drop(found_after(&mut site, &format!("u{at}"), 2)));
    assert_only_notice(&site.notices(), "missing_attribute", "`u4` count");
}

#[test]
fn the_log_warns_once_of_a_unit_that_no_check_or_debit_has_named() {
    let mut site = Site::new(
        "limit = [{ name = 'a', rate = '5/h', unit = 'failures', endpoint = '/a' },
                  { name = 'b', rate = '5/h', unit = 'tokens' },
                  { name = 'c', rate = '5/h', count = { refusals = 'b' } }]",
    );
    site.check(30, "/a");
    let debit =
        Request::check(b"", b"ann").with_op(limiter::Op::Debit).with_unit_cost(b"tokens", 1);
    site.node.decide(site.now_ns, &debit, ListenerKind::Udp).unwrap();
    site.check(200, "/a");
    assert!(matches!(&site.log[..], [it] if it.contains("a cost in `failures`")), "{:?}", site.log);
}

#[test]
fn steady_checks_that_stop_are_a_notice() {
    let mut site = Site::new(BY_ADDRESS);
    for step in 0..48 {
        site.serve(5, &[(u64::from(step < 36), KEYED)]);
        site.node.end_traffic_step(5 * step);
    }
    assert_only_notice(&site.serve(1, &[]), "no_checks", "stopped at 1970-01-01 00:03:00 UTC");
    assert!(!site.node.findings()[0].is_problem());
}

#[test]
fn a_proxy_is_no_fault_if_nothing_counts_by_address() {
    assert_eq!(Site::new(BY_KEY).serve(120, &[(3, RELAYED), (2, ALSO_RELAYED)]), "");
    let with_keys =
        [RELAYED, ALSO_RELAYED].map(|it| (3, RawRequest { added: &[(b"key", b"ann")], ..it }));
    assert_eq!(Site::new(LOGIN).serve(120, &with_keys), "");
}

#[test]
fn what_plain_checks_lack_is_noticed_until_they_end() {
    for (file, kind, name) in [
        (BY_KEY, "not_forwarded", "`per-key`"),
        (LOGIN, "missing_attribute", "`login`"),
        (FAILURES, "missing_attribute", "`failures`"),
    ] {
        let mut site = Site::new(file);
        assert_eq!(site.check(60, ""), "", "an operator may still be at work");
        assert_only_notice(&site.check(60, ""), kind, name);
        assert_only_notice(&site.check(600, ""), kind, name);
        assert_eq!(site.serve(120, &[]), "");
    }
}

/// The problem used to last until a restart, and one reservation silenced the notice for as long.
#[test]
fn only_recent_requests_decide_whether_a_limit_lacks_slots() {
    type Sender = fn(&mut Site, u64) -> String;
    let senders: [Sender; 2] =
        [|it, seconds| it.check(seconds, ""), |it, seconds| it.serve(seconds, &[(1, ANONYMOUS)])];
    for send in senders {
        let mut site = Site::new(JOBS);
        site.take_slots(1_000);
        site.serve(121, &[]);
        send(&mut site, CHECKS_MIN - 1);
        assert!(!site.lacks_slots(), "an operator's trials");
        send(&mut site, 1);
        assert!(site.lacks_slots());
        send(&mut site, 600);
        site.serve(119, &[]);
        assert!(site.lacks_slots());
        site.serve(1, &[]);
        assert!(!site.lacks_slots(), "the requests have ended");

        send(&mut site, 600);
        for _ in 0..30 {
            site.take_slots(1);
            site.end_second();
        }
        assert!(!site.lacks_slots(), "the gateway has been replaced");
    }
}

#[test]
fn a_limit_with_a_request_a_minute_lacks_slots_too() {
    let mut site = Site::new(JOBS);
    for _ in 0..CHECKS_MIN {
        site.serve(59, &[]);
        site.check(1, "");
    }
    assert!(site.lacks_slots());
}

#[test]
fn a_gateway_may_test_a_limit_in_which_the_application_reserves() {
    for (tests, lacks_slots) in [(4, false), (5, true)] {
        let mut site = Site::new(JOBS);
        for _ in 0..20 {
            site.take_slots(1);
            site.serve(1, &[(tests, ANONYMOUS)]);
        }
        assert_eq!(site.lacks_slots(), lacks_slots);
    }
}

#[test]
fn an_envoy_that_ends_every_stream_at_once_lacks_slots_but_hang_ups_do_not() {
    for (responses, lacks_slots) in [(0, true), (1, false)] {
        let mut site = Site::new(JOBS);
        site.take_slots(100 + responses);
        (0..100).for_each(|_| site.node.note_stream_cut_short("jobs".into()));
        (0..responses).for_each(|_| site.node.note_stream_response("jobs".into()));
        site.end_second();
        assert_eq!(site.lacks_slots(), lacks_slots);
    }
}

#[test]
fn a_shadow_limit_needs_slots_too() {
    let mut site = Site::new(&format!("{JOBS}shadow = true\n"));
    assert_only_notice(&site.check(20, ""), "no_slots", "`jobs`");
}

#[test]
fn a_gateway_that_forwards_and_reports_ends_those_notices() {
    let mut site = Site::new(&[LOGIN, FAILURES, BY_KEY].concat());
    assert_eq!(site.check(120, "").lines().count(), 3);
    site.reports_responses = false;
    assert_only_notice(&site.serve(120, &[(1, KEYED)]), "missing_attribute", "`failures`");
    site.reports_responses = true;
    assert_eq!(site.serve(1, &[(1, KEYED)]), "");
}

#[test]
fn a_gateway_that_has_no_failure_to_report_gets_no_notice() {
    let mut site = Site::new(&[FAILURES, BY_KEY].concat());
    site.reports_responses = false;
    assert_eq!(site.serve(120, &[(1, RawRequest { wants_statuses: true, ..KEYED })]), "");
}

#[test]
fn a_key_that_stops_is_noticed_until_it_returns() {
    for rate in [1, 30] {
        let mut site = Site::new(BY_KEY);
        site.serve(100, &[(1, HEALTH_CHECK), (rate, KEYED)]);
        let notices = site.serve(120, &[(1, HEALTH_CHECK), (rate, ANONYMOUS)]);
        assert_only_notice(&notices, "missing_attribute", "`per-key`");
        assert_eq!(site.serve(300, &[(1, HEALTH_CHECK), (1, ANONYMOUS)]), notices);
        assert_eq!(site.serve(1, &[(1, KEYED)]), "");
    }
}

#[test]
fn a_key_that_a_rollout_removes_in_steps_is_noticed() {
    let mut site = Site::new(BY_KEY);
    for lacking in 0..4 {
        assert_eq!(site.serve(60, &[(4 - lacking, KEYED), (lacking, ANONYMOUS)]), "");
    }
    assert_only_notice(&site.serve(120, &[(4, ANONYMOUS)]), "missing_attribute", "`per-key`");
}

#[test]
fn an_envoy_that_sends_no_address_is_noticed() {
    let mut site = Site::new(BY_ADDRESS);
    for _ in 0..120 {
        site.node.evidence().note_missing_address();
        site.end_second();
    }
    assert_only_notice(&site.notices(), "missing_attribute", "`per-address`");
    assert_eq!(site.serve(120, &[(1, KEYED)]), "");
}

#[test]
fn an_envoy_that_ignores_the_answers_is_noticed() {
    let mut site = Site::new(BY_ADDRESS);
    for _ in 0..120 {
        site.node.evidence().note_ignored_answer();
        site.serve(1, &[(1, KEYED)]);
    }
    assert_only_notice(&site.notices(), "not_enforced", "`per-address`");
    assert_eq!(site.serve(120, &[(1, KEYED)]), "");
}

#[test]
fn a_few_keys_or_one_burst_of_hang_ups_prove_nothing() {
    let mut site = Site::new(&[FAILURES, BY_KEY].concat());
    site.reports_responses = false;
    site.serve(6, &[(2, KEYED)]);
    site.serve(99, &[(1, ANONYMOUS)]);
    assert!(!site.has_had_notice, "{}", site.notices());
}

#[test]
fn a_typo_is_noticed_even_in_an_optional_key() {
    let traffic = [(9, ANONYMOUS), (1, KEYED)];
    let mut site = Site::new(BY_KEY);
    assert_eq!(site.serve(200, &traffic), "");
    site.reload(&BY_KEY.replace("X-Api-Key", "X-ApiKey"));
    assert_only_notice(&site.serve(10, &traffic), "missing_attribute", "`header:x-apikey`");
}

#[test]
fn a_key_that_never_comes_is_missing_unless_all_checks_are_health_checks() {
    for (file, checks) in [(BY_KEY, 100), (OPTIONAL_KEY, 300)] {
        let mut site = Site::new(file);
        let ping = RawRequest { target: b"/api/_ping?full", ..HEALTH_CHECK };
        assert_eq!(site.serve(40, &[(5, HEALTH_CHECK), (5, ping)]), "");
        let home = RawRequest { target: b"/", ..HEALTH_CHECK };
        assert_eq!(site.serve(checks - 1, &[(1, home)]), "");
        let found = site.serve(1, &[(1, home)]);
        assert_only_notice(&found, "missing_attribute", "no check has had `key`");
    }
}

#[test]
fn a_key_that_only_peers_get_is_missing_once_there_is_more_than_health_checks() {
    let mut peer = Site::new(BY_KEY);
    peer.serve(1, &[(1, KEYED)]);
    let pages = [b"/?a", b"/?b", b"/?c", b"/?d", b"/?e"]
        .map(|target| (1, RawRequest { target, ..HEALTH_CHECK }));
    let probe = RawRequest { target: b"/lb", ..HEALTH_CHECK };
    for visitors in [&pages[..], &[(1, ANONYMOUS)], &[(8, probe)]] {
        let mut site = Site::new(BY_KEY);
        site.node.learn_values(&peer.node.needed_values());
        assert_eq!(site.serve(200, &[(3, probe)]), "");
        assert_eq!(site.serve(5, &[(1, ANONYMOUS)]), "", "a scanner");
        assert_only_notice(&site.serve(95, visitors), "missing_attribute", "they lack `key`");
    }
}

#[test]
fn a_correct_setup_never_gets_a_notice() {
    let three_callers = [b"10.0.0.2", b"10.0.0.3", b"10.0.0.4"];
    let three_callers = three_callers.map(|address| (3, RawRequest { address, ..KEYED }));
    let days: [(&str, [Traffic<'_>; 2]); 6] = [
        ("a proxy", [&[(9, RESTORED)]; 2]),
        ("some callers have their own proxies", [&[(4, RELAYED), (4, KEYED)]; 2]),
        ("an internal service", [&three_callers; 2]),
        ("a quiet night", [&[(9, KEYED)], &[]]),
        ("only health checks are left", [&[(2, HEALTH_CHECK), (9, KEYED)], &[(2, HEALTH_CHECK)]]),
        (
            "most callers are anonymous",
            [&[(3, ANONYMOUS), (1, KEYED)], &[(200, ANONYMOUS), (1, KEYED)]],
        ),
    ];
    for (name, phases) in days {
        let mut site = Site::new(&[BY_ADDRESS, LOGIN, FAILURES, BY_KEY].concat());
        for traffic in phases {
            site.serve(200, traffic);
        }
        assert!(!site.has_had_notice, "{name}: {}", site.notices());
    }
    assert_eq!(Site::new(BY_ADDRESS).check(200, "GET /healthz"), "", "in a middleware");
    assert_eq!(Site::new(LOGIN).check(200, "GET /"), "", "a rare path");
    assert_eq!(Site::new(&LOGIN.replace("POST /", "")).check(200, ""), "", "a rare name");
}

#[test]
fn a_notice_names_the_first_limits_and_counts_the_others() {
    let limits = (0..NAMES_MAX + 2).map(|at| LOGIN.replace("'login'", &format!("'l{at}'")));
    let notices = Site::new(&String::from_iter(limits)).check(120, "");
    assert_only_notice(&notices, "missing_attribute", "`l4` and 2 more");
}
