//! The warnings about settings that do not fit the fleet.

use super::accepted;

/// The warnings about a file with this many peers, these lines in `[cluster]`, and one limit.
fn warnings(peers: usize, cluster: &str, limit: &str) -> Vec<String> {
    let peers: Vec<_> = (0..peers).map(|host| format!("edge-{host}:7401")).collect();
    let text = format!(
        "[cluster]\nname = 'c'\nlisten = '0.0.0.0:7401'\npeers = {peers:?}\n\
         tls = {{ ca = 'ca', cert = 'cert', key = 'key' }}\n{cluster}\n\
         [[limit]]\nname = 'api'\n{limit}\n"
    );
    accepted(&text).warnings
}

#[test]
fn a_burst_that_passes_on_every_host_gets_a_warning_whose_advice_ends_it() {
    let limit = "rate = '5/min'\noverdraft = 5\nwhen_late = 'allow'";
    let want = "the limit `api` has a burst of 5, but on 5 members a key can get 20 more, and then \
                waits 4 min to repay that; drop `overdraft` wherever this limit has it, and give this \
                rate a limit without `when_late`";
    assert_eq!(warnings(5, "", limit), [want]);
    assert_eq!(warnings(1, "expect = 5", limit), [want]);
    assert_eq!(warnings(5, "", "rate = '5/min'"), [""; 0]);
    for size in ["", "expect = 1"] {
        assert_eq!(warnings(1, size, limit), [""; 0]);
    }
}

#[test]
fn a_when_late_that_can_close_the_site_gets_a_warning() {
    let late = "key = '*'\noverdraft = 8\nwhen_late = 'allow'";
    let slow = format!("{late}\nrate = '600/min'");
    let want = "the limit `api` has a burst of 600, but on 5 members one caller can get 2400 more, \
                and then all visitors wait 4 min to repay that; give this rate a limit without \
                `when_late`";
    assert_eq!(warnings(5, "", &slow), [want]);
    assert!(warnings(1, "", &slow)[0].contains("on 3 members"));
    let quick = format!("{late}\nrate = '3000/s'");
    assert_eq!([11, 12].map(|hosts| warnings(hosts, "", &quick).len()), [0, 1]);
}

#[test]
fn a_fleet_can_grow_until_the_price_has_doubled() {
    let limit = "rate = '100/min'\noverdraft = 8\nwhen_late = 'allow'";
    assert_eq!(warnings(25, "", limit), [""; 0]);
    assert!(warnings(26, "", limit)[0].contains("2 min to repay that; drop `overdraft`"));
}

#[test]
fn the_advice_names_a_number_only_if_the_limit_would_not_get_it_by_itself() {
    for (top, quota, advice) in [
        ("", "rate = '100/min'", "drop `overdraft`"),
        ("", "algorithm = 'fixed-window';limit = '500 per 1h'", "drop `overdraft`"),
        ("fit_limits = false\n", "rate = '100/min'", "lower `overdraft` to 4"),
        (
            "fit_limits = false\n",
            "algorithm = 'sliding-log';limit = '5 per 1h'",
            "drop `overdraft`",
        ),
    ] {
        let warnings = |limit: &str| {
            accepted(&format!("{top}{}", super::fit_limits::file(26, "", limit))).warnings
        };
        let warned = warnings(&format!("{quota};overdraft = 8")).concat();
        assert!(warned.contains(advice), "{top}{quota}: {warned}");
        assert!(!warnings(quota).concat().contains("`overdraft`"), "{top}{quota}");
    }
}

#[test]
fn a_slow_override_inherits_no_when_late_and_so_gets_no_warning() {
    let limit = "rate = '100/min'\noverdraft = 8\nwhen_late = 'allow'\n\
                 [[limit.override]]\nname = 'login'\nendpoint = '/login'\nrate = '5/15m'";
    assert_eq!(warnings(3, "", limit), [""; 0]);
}

#[test]
fn the_times_to_forget_a_member_follow_from_the_file() {
    let shut = "when_isolated = 'deny'";
    let exact = "exact = true;[exact];voters = ['a', 'b', 'c'];dir = 'd'";
    for (peers, cluster, limit, want) in [
        (1, "", "", (10, Some(300))),
        (1, "expect = 2", "", (10, Some(300))),
        (2, "", "", (10, Some(10))),
        (2, "expect = 3", "", (10, Some(300))),
        (2, "forget_after = '30s'", "", (30, Some(30))),
        (3, "", "", (10, Some(300))),
        (3, "region = 'eu'", "", (60, Some(300))),
        (3, "forget_after = '1h'", "", (3_600, Some(3_600))),
        (3, "forget_isolated_after = 'never'", "", (10, None)),
        (2, "", shut, (10, None)),
        (3, "", shut, (10, None)),
        (3, "forget_isolated_after = '1m'", shut, (10, Some(60))),
        (3, "", exact, (10, Some(300))),
    ] {
        let text = super::fit_limits::file(peers, cluster, &format!("rate = '100/min';{limit}"));
        let member = accepted(&text).cluster.unwrap().member;
        let isolated = member.forget_isolated_after.map(|it| it.as_secs());
        assert_eq!((member.forget_after.as_secs(), isolated), want, "{text}");
    }
}

#[test]
fn only_a_listed_pair_gets_a_warning_for_a_slow_takeover() {
    let slow = "forget_after = '10s'\nforget_isolated_after = '5m'";
    let [warning] = warnings(2, slow, "rate = '100/min'").try_into().unwrap();
    assert!(warning.contains("for 5 min; drop `forget_isolated_after`"), "{warning}");
    for (peers, cluster) in [
        (2, slow.replace("5m", "10s")),
        (2, String::new()),
        (2, format!("{slow}\nexpect = 5")),
        (3, slow.to_owned()),
        // The chart writes this for a DaemonSet on at least two hosts.
        (1, format!("{slow}\nexpect = 2")),
    ] {
        assert_eq!(warnings(peers, &cluster, "rate = '100/min'"), [""; 0], "{cluster}");
    }
}

#[test]
fn a_pair_that_has_grown_gets_a_warning_for_its_quick_takeover() {
    let quick = "forget_after = '10s'\nforget_isolated_after = '10s'";
    let [warning] = warnings(3, quick, "rate = '100/min'").try_into().unwrap();
    assert!(warning.contains("cut off for 10 s, which only a pair needs"), "{warning}");
}
