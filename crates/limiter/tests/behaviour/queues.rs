//! A call that meets several queues keeps the pace of each, wherever their buckets are.

use limiter::internals::{Members, ShareConfig, View, ViewMember};
use limiter::{Limit, Limiter, Op, Plan, Quota, Rate, Request, StoreConfig, Unmatched, Verdict};
use proptest::prelude::*;

use crate::exact::{Leader, member_with};
use crate::support::{MS, SECOND, START};

/// Who has the buckets.
#[derive(Clone, Copy, Debug)]
enum Place {
    Standalone,
    /// A member that publishes its usage, and whose peer gets no checks.
    Member,
    Leader,
}

const PLACES: [Place; 3] = [Place::Standalone, Place::Member, Place::Leader];

struct Queues {
    limiter: Limiter,
    leader: Leader,
}

/// A queue of 50 a second for all calls, and one of 1 a second for each key, with this `burst`.
fn plan(place: Place, burst: u64) -> Plan {
    let queue = |name, per_s, burst| {
        let quota = Quota::LeakyBucket { rate: Rate::per_second(per_s), burst, queue: true };
        Limit::new(name, quota).with_exact(matches!(place, Place::Leader))
    };
    let limits = vec![queue("provider", 50, 2_000).with_key("*"), queue("phone", 1, burst)];
    Plan::compile(limits, Unmatched::Deny).unwrap()
}

impl Queues {
    fn new(place: Place, burst: u64) -> Self {
        let plan = plan(place, burst);
        let store = StoreConfig::new(16 << 20, [7; 16]);
        let limiter = match place {
            Place::Standalone => Limiter::new(plan, store),
            Place::Member => {
                let members = Vec::from([0, 1].map(|index| ViewMember { index, id: None }));
                let reachable = Members::only(0).with(1);
                let view = View { members, me: 0, reachable, isolated: false };
                Limiter::new_member(plan, store, ShareConfig { sync_interval_ns: 200 * MS, view })
            }
            Place::Leader => member_with(plan),
        };
        Self { limiter, leader: Leader::default() }
    }

    fn call(&mut self, now_ns: u64, phone: &str) -> Verdict<'_> {
        self.leader.decide(&self.limiter, now_ns, &Request::check(b"", phone.as_bytes()))
    }
}

/// Each queue booked its own turn, so the calls to one phone left 20 ms apart behind a backlog.
#[test]
fn behind_a_backlog_the_slower_queue_is_booked_for_the_turn_and_names_the_true_wait() {
    for (place, burst) in PLACES.into_iter().flat_map(|it| [(it, 1), (it, 40)]) {
        // No share of a member covers the single unit of each key.
        let burst = if matches!(place, Place::Member) { 40 } else { burst };
        let mut queues = Queues::new(place, burst);
        (0..150).for_each(|other| assert!(queues.call(START, &other.to_string()).allowed));
        assert_eq!(queues.call(START, "ann").delay.to_ns(), 3 * SECOND, "{place:?}");
        let denied = queues.call(START, "ann");
        assert_eq!((denied.allowed, denied.limit_name), (false, "phone"), "{place:?}");
        assert_eq!(denied.retry_after.to_ns(), 4 * SECOND, "{place:?}, burst {burst}");
        assert!(!queues.call(START + 4 * SECOND - MS, "ann").allowed, "{place:?}");
        let again = queues.call(START + 4 * SECOND, "ann");
        assert_eq!((again.allowed, again.delay.to_ns()), (true, 0), "{place:?}");
    }
}

#[test]
fn neither_a_debit_nor_a_reload_frees_a_booked_turn() {
    let mut queues = Queues::new(Place::Standalone, 1);
    (0..250).for_each(|other| assert!(queues.call(START, &other.to_string()).allowed));
    assert_eq!(queues.call(START, "ann").delay.to_ns(), 5 * SECOND);
    for cost in [0, 1] {
        let debit = Request::check(b"", b"ann").with_op(Op::Debit).with_cost(cost);
        queues.limiter.decide(START, &debit).unwrap();
        assert_eq!(queues.call(START, "ann").retry_after.to_ns(), 6 * SECOND);
    }
    queues.limiter.replace(START, plan(Place::Standalone, 2)).unwrap();
    assert_eq!(queues.call(START, "ann").retry_after.to_ns(), 6 * SECOND);
}

#[test]
fn a_slower_queue_takes_a_second_call_whose_turn_is_late_enough() {
    for place in PLACES {
        let mut queues = Queues::new(place, 40);
        assert!(queues.call(START, "ann").allowed);
        (0..49).for_each(|other| assert!(queues.call(START, &other.to_string()).allowed));
        let second = queues.call(START, "ann");
        assert_eq!((second.allowed, second.delay.to_ns()), (true, SECOND), "{place:?}");
    }
}

proptest! {
    #[test]
    fn all_turns_keep_both_paces(
        place in prop::sample::select(PLACES.to_vec()),
        burst in prop::sample::select(vec![1, 5, 40]),
        calls in prop::collection::vec((prop_oneof![9 => Just(0), 1 => 0..300 * MS], 0..120_usize), 1..400),
    ) {
        let mut queues = Queues::new(place, burst);
        let mut now_ns = START;
        let mut last_turn_ns = 0;
        let mut phone_turns_ns = [0; 120];
        for (pause_ns, phone) in calls {
            now_ns += pause_ns;
            let verdict = queues.call(now_ns, &phone.to_string());
            if verdict.allowed {
                let turn_ns = now_ns + verdict.delay.to_ns();
                prop_assert!(turn_ns >= last_turn_ns + 20 * MS);
                prop_assert!(turn_ns >= phone_turns_ns[phone] + SECOND);
                (last_turn_ns, phone_turns_ns[phone]) = (turn_ns, turn_ns);
            }
        }
    }
}
