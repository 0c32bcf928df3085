//! The witness observes exactly the usage that the buckets count.

use std::sync::{Arc, Mutex};

use limiter::internals::{Spend, SpendKind, Witness};
use limiter::{Limit, Limiter, Op, Plan, Request, StoreConfig, Unmatched};

use crate::support::{HOUR, START, bucket};

/// Records every notification.
#[derive(Debug, Default)]
pub(crate) struct Recorder(Mutex<Vec<Spend>>);

impl Witness for Recorder {
    fn handle_spend(&self, spend: Spend) {
        self.0.lock().unwrap().push(spend);
    }
}

impl Recorder {
    /// Takes the kind, rule number and units of each notification since the last call.
    pub(crate) fn take(&self) -> Vec<(SpendKind, u16, u64)> {
        let recorder = std::mem::take(&mut *self.0.lock().unwrap());
        recorder.iter().map(|spend| (spend.kind, spend.rule_number, spend.units)).collect()
    }
}

fn limiter(limits: Vec<Limit>, secret: u8) -> (Limiter, Arc<Recorder>) {
    let recorder = Arc::new(Recorder::default());
    let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
    let store = StoreConfig::new(1 << 20, [secret; 16]);
    (Limiter::new(plan, store).with_witness(Arc::clone(&recorder) as Arc<dyn Witness>), recorder)
}

fn alice<'a>(op: Op, cost: u64) -> Request<'a> {
    Request::check(b"", b"alice").with_op(op).with_cost(cost)
}

#[test]
fn only_admitted_checks_are_reported() {
    let (limiter, recorder) = limiter(vec![Limit::new("l", bucket(10, 1, HOUR))], 1);
    for (op, cost) in
        [(Op::Check, 7), (Op::Check, 7), (Op::Peek, 1), (Op::Check, 0), (Op::Check, 3)]
    {
        limiter.decide(START, &alice(op, cost)).unwrap();
    }
    assert_eq!(recorder.take(), [(SpendKind::Check, 0, 7), (SpendKind::Check, 0, 3)]);
}

#[test]
fn all_limits_of_a_check_are_reported_or_none() {
    let mut shadow = Limit::new("shadow", bucket(1, 1, HOUR));
    shadow = shadow.with_shadow(true);
    let limits =
        vec![Limit::new("a", bucket(5, 1, HOUR)), Limit::new("b", bucket(3, 1, HOUR)), shadow];
    let (limiter, recorder) = limiter(limits, 1);
    limiter.decide(START, &alice(Op::Check, 1)).unwrap();
    let all = [(SpendKind::Check, 0, 1), (SpendKind::Check, 1, 1), (SpendKind::Check, 2, 1)];
    assert_eq!(recorder.take(), all);
    // The shadow limit is exhausted, so it spends nothing.
    limiter.decide(START, &alice(Op::Check, 2)).unwrap();
    assert_eq!(recorder.take(), [(SpendKind::Check, 0, 2), (SpendKind::Check, 1, 2)]);
    // `a` has units left, but another limit denies the check.
    limiter.decide(START, &alice(Op::Check, 1)).unwrap();
    assert_eq!(recorder.take(), []);
}

#[test]
fn debits_and_refunds_report_the_applied_units() {
    let (limiter, recorder) = limiter(vec![Limit::new("l", bucket(10, 1, HOUR))], 1);
    for (op, cost) in [(Op::Debit, 15), (Op::Debit, 15), (Op::Debit, 1), (Op::Refund, 4)] {
        limiter.decide(START, &alice(op, cost)).unwrap();
    }
    let debit = |units| (SpendKind::Debit, 0, units);
    assert_eq!(recorder.take(), [debit(15), debit(5), (SpendKind::Refund, 0, 4)]);
    limiter.decide(START, &alice(Op::Refund, 90)).unwrap();
    limiter.decide(START, &alice(Op::Refund, 1)).unwrap();
    assert_eq!(recorder.take(), [(SpendKind::Refund, 0, 16)]);
    limiter.decide(START, &alice(Op::Check, 3)).unwrap();
    limiter.decide(START, &alice(Op::Reset, 0)).unwrap();
    assert_eq!(recorder.take(), [(SpendKind::Check, 0, 3), (SpendKind::Refund, 0, 3)]);
}

#[test]
fn the_same_bucket_has_the_same_hash_where_the_fingerprint_is_the_same() {
    let spent = |secret| {
        let (limiter, recorder) = limiter(vec![Limit::new("l", bucket(10, 1, HOUR))], secret);
        limiter.decide(START, &alice(Op::Check, 1)).unwrap();
        let spend = recorder.0.lock().unwrap()[0];
        assert_eq!(spend.at_ns, START);
        (limiter.fingerprint(), spend.hash)
    };
    assert_eq!(spent(1), spent(1));
    let (one, other) = (spent(1), spent(2));
    assert!(one.0 != other.0 && one.1 != other.1);
}
