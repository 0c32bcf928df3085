//! The recipe for `ext_proc` under a concurrency limit.

use rustix::process::Signal;
use testkit::Node;

use crate::integrations::Application;
use crate::integrations::proxy::Proxy;
use crate::integrations::slots::{
    Call, Site, Start, a_complete_response_frees_its_slot_but_no_other_unit, assert_problems,
    open_reservations, slot_tests, status,
};

slot_tests!(start);

fn start(node: &Node, application: &Application) -> Option<Proxy> {
    let manager = "stat_prefix: front\n          upgrade_configs: [{ upgrade_type: websocket }]";
    let trailers = "  - name: application\n    http_protocol_options: { enable_trailers: true }\n";
    let edits = [
        ("stat_prefix: front", manager),
        (
            "use_remote_address:",
            "http_protocol_options: { enable_trailers: true }\n          use_remote_address:",
        ),
        ("  - name: application\n", trailers),
        ("{ cluster: application }", "{ cluster: application, internal_redirect_policy: {} }"),
    ];
    super::forwarded::start(node, application, &edits)
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_response_frees_its_slot_with_or_without_trailers() {
    for path in ["/", "/trailers"] {
        a_complete_response_frees_its_slot_but_no_other_unit(start, path);
    }
}

/// All requests passed, and the status was silent.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_filter_without_mode_override_is_a_problem() {
    let without: Start = |node, application| {
        super::forwarded::start(node, application, &[("allow_mode_override: true", "")])
    };
    let with: Start = start;
    for (start, expected) in [(without, &["no_slots"][..]), (with, &[])] {
        let Some(site) = Site::start(start, 99, "") else { return };
        let _calls = [(); 30].map(|()| Call::open(&site.proxy, "ann", "/stream"));
        assert_problems(&site.node, expected);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn callers_who_give_up_on_a_hung_application_are_no_problem() {
    let Some(site) = Site::start(start, 99, "") else { return };
    let calls = [(); 30].map(|()| Call::send(&site.proxy, "ann", "/wait"));
    testkit::wait_until("all have a slot", testkit::time::PATIENCE, || {
        open_reservations(&site.node) == 30
    });
    testkit::pause(std::time::Duration::from_millis(200));
    drop(calls);
    site.await_released();
    assert_problems(&site.node, &[]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_killed_envoy_keeps_no_slot() {
    let Some(site) = Site::start(start, 1, "") else { return };
    let _call = Call::open(&site.proxy, "ann", "/stream");
    assert_eq!(status(&site.proxy, "ann"), 429);
    site.proxy.signal(Signal::KILL);
    site.await_released();
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_restart_frees_the_slots_and_limits_the_next_requests() {
    let Some(mut site) = Site::start(start, 1, "") else { return };
    let _before = Call::open(&site.proxy, "ann", "/stream");
    site.node.restart();
    site.await_released();
    let mut after = Vec::new();
    // Envoy's health check may take the node for gone for a moment.
    testkit::wait_until("the limit holds", testkit::time::PATIENCE, || {
        after.push(Call::send(&site.proxy, "ann", "/stream"));
        after.last_mut().expect("a call").status() == 429
    });
}

/// Most second steps used to overtake the end of the first. A stalled thread may still let one.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn one_slot_serves_both_steps_of_a_redirect() {
    let Some(site) = Site::start(start, 1, "") else { return };
    let passes = |key: &u32| Call::send(&site.proxy, &key.to_string(), "/redirect").status() == 200;
    let passed = (0..100).filter(passes).count();
    assert!(passed >= 90, "{passed}");
}
