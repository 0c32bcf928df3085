//! Ids, the bounds of the ledger, and records that pass to another process.

use limiter::internals::{HOLDS_MAX, LedgerReader, LoadMode, SaveScope, StorePart};
use limiter::{Limiter, Reason, ReservationId, SettleOutcome};

use super::{
    call, commit, every_algorithm, in_tokens, lasting, left, release, reserve, reserve_many, spend,
};
use crate::support::{DAY, HOUR, SECOND, START, bucket, limiter};

fn daily() -> Limiter {
    limiter(vec![in_tokens("day", every_algorithm(1_000)[2].clone())])
}

#[test]
fn an_id_survives_as_text_and_a_changed_one_is_unknown() {
    let limiter = daily();
    let id = reserve(&limiter, START, 100).unwrap();
    assert_eq!(id.to_string().parse(), Ok(id));
    for text in ["", "+1234567890123456789012345678901", &id.to_string()[1..]] {
        assert!(text.parse::<ReservationId>().is_err(), "{text}");
    }
    for at in 0..16 {
        let mut bytes = id.to_bytes();
        bytes[at] ^= 1;
        assert_eq!(
            release(&limiter, START, ReservationId::from_bytes(bytes)),
            SettleOutcome::Unknown
        );
    }
    assert_eq!(left(&limiter, START), [900]);
}

#[test]
fn a_reservation_is_forgotten_an_hour_after_its_expiry() {
    let (limiter, end) = (daily(), START + 60 * SECOND + HOUR);
    let ids = reserve_many(&limiter, START, 100, 3);
    assert_eq!(commit(&limiter, end - 1, ids[0], 0), SettleOutcome::Late);
    limiter.sweep(end - 1, 0);
    assert_eq!(commit(&limiter, end, ids[1], 0), SettleOutcome::Unknown);
    limiter.sweep(end, 0);
    let counts = limiter.reservation_counts();
    assert_eq!((counts.open, counts.ended, counts.expired), (0, 0, 3));
}

#[test]
fn a_full_ledger_denies_and_forgets_the_oldest_ended_reservation_first() {
    let limiter = daily();
    limiter.set_reservations_max(2);
    let ids = reserve_many(&limiter, START, 100, 2);
    let denied = limiter.reserve(START, &[call(100)], &lasting(1)).unwrap();
    assert_eq!(denied.decision.verdict.reason, Reason::Full);
    release(&limiter, START + 1, ids[1]);
    release(&limiter, START + 2, ids[0]);
    release(&limiter, START + 3, reserve(&limiter, START + 3, 100).unwrap());
    assert_eq!(release(&limiter, START + 4, ids[1]), SettleOutcome::Unknown);
    assert_eq!(release(&limiter, START + 4, ids[0]), SettleOutcome::Repeated);
    let counts = limiter.reservation_counts();
    assert_eq!((counts.refused, counts.evicted, left(&limiter, START + 4)), (1, 1, vec![1_000]));
}

/// The requests of a gateway made the node forget an expired reservation, and lose its commit.
#[test]
fn settled_reservations_do_not_push_out_one_that_awaits_its_commit() {
    let (limiter, later) = (daily(), START + 61 * SECOND);
    limiter.set_reservations_max(4);
    let expired = reserve(&limiter, START, 100).unwrap();
    limiter.sweep(later, 0);
    for now_ns in later..later + 20 {
        release(&limiter, now_ns, reserve(&limiter, now_ns, 1).unwrap());
    }
    assert_eq!(limiter.reservation_counts().ended, 4);
    assert_eq!(commit(&limiter, later + 20, expired, 700), SettleOutcome::Late);
    assert_eq!(left(&limiter, later + 20), [300]);
}

#[test]
fn limits_beyond_the_bound_of_holds_keep_the_estimate() {
    let limits = (0..=HOLDS_MAX).map(|at| in_tokens(&at.to_string(), bucket(10, 1, DAY)));
    let limiter = limiter(limits.collect());
    release(&limiter, START, reserve(&limiter, START, 4).unwrap());
    assert_eq!(left(&limiter, START)[HOLDS_MAX - 1..], [10, 6]);
}

#[test]
fn a_name_is_new_once_an_hour() {
    let limiter = daily();
    let calls = [(0, "a"), (1, "a"), (1, "b"), (HOUR - 1, "a"), (HOUR, "a")];
    let new = calls.map(|(ns, name)| limiter.remember_once(START + ns, name.as_bytes()));
    assert_eq!(new, [true, false, true, false, true]);
}

#[test]
fn the_next_process_settles_what_is_open_and_returns_only_units_that_were_saved() {
    let limits = || {
        vec![
            in_tokens("day", bucket(1_000, 1, DAY)),
            in_tokens("s", bucket(1_000, 1_000, 50 * SECOND)),
        ]
    };
    let old = limiter(limits());
    let ids = reserve_many(&old, START, 100, 2);
    let outdated = old.ledger().records(LedgerReader::Storage);
    release(&old, START, ids[0]);
    let mut buckets = Vec::new();
    old.saver().save_lasting(START, (StorePart::START, usize::MAX), &mut buckets);

    let new = limiter(limits());
    new.saver().load(START, 0, &buckets, LoadMode::Replace);
    for records in [old.ledger().records(LedgerReader::Storage), outdated] {
        new.ledger().load(START, records, SaveScope::Lasting);
    }
    spend(&new, START, 300);
    assert_eq!(commit(&new, START, ids[1], 40), SettleOutcome::Pending);
    assert_eq!(left(&new, START), [600, 700]);
    new.ledger().adopt_all(START);
    assert_eq!(release(&new, START, ids[0]), SettleOutcome::Repeated);
    assert_eq!(left(&new, START), [660, 700]);
}

#[test]
fn threads_that_settle_the_same_reservations_return_each_once() {
    let limiter = daily();
    spend(&limiter, START, 500);
    let ids = reserve_many(&limiter, START, 1, 500);
    let release_all =
        || ids.iter().filter(|id| release(&limiter, START, **id).is_accepted()).count();
    let accepted = std::thread::scope(|scope| {
        [(); 4].map(|()| scope.spawn(release_all)).map(|thread| thread.join().unwrap())
    });
    assert_eq!((accepted.iter().sum::<usize>(), left(&limiter, START)), (500, vec![500]));
}

#[test]
fn an_ended_reservation_stays_until_the_storage_has_read_it() {
    let limiter = daily();
    limiter.set_reservations_max(1);
    limiter.ledger().track(LedgerReader::Storage);
    let settle_one = |ns| release(&limiter, ns, reserve(&limiter, ns, 1).unwrap());
    (0..5).for_each(|ns| assert!(settle_one(START + ns).is_accepted()));
    assert_eq!(limiter.ledger().take_changed(LedgerReader::Storage).len(), 5);
    settle_one(START + 5);
    settle_one(START + 6);
    assert_eq!(limiter.reservation_counts().ended, 2);
}

#[test]
fn the_next_process_forgets_the_oldest_first() {
    let (old, new) = (daily(), daily());
    let ids = [0, 1, 2].map(|ns| reserve(&old, START + ns, 1).unwrap());
    ids.iter().for_each(|id| assert!(release(&old, START + 3, *id).is_accepted()));
    new.set_reservations_max(2);
    for (ns, record) in (4..).zip(old.ledger().records(LedgerReader::Successor)) {
        new.ledger().load(START + ns, vec![record], SaveScope::All);
    }
    let is_known = ids.map(|id| release(&new, START + 9, id) == SettleOutcome::Repeated);
    assert_eq!(is_known, [false, true, true]);
}

#[test]
fn a_paused_keeper_changes_no_bucket_until_it_resumes() {
    let limiter = daily();
    let id = reserve(&limiter, START, 100).unwrap();
    limiter.ledger().pause();
    assert_eq!(limiter.next_expiry_ns(), None);
    commit(&limiter, START, id, 40);
    assert_eq!(left(&limiter, START), [900]);
    limiter.ledger().resume(START);
    assert_eq!(left(&limiter, START), [960]);
}
