//! `usage.md`: while a limit is marked, "a partial refund or grant that a marked member has missed can be undone".

use super::file::{KEYS, LIMITS};
use super::key::FeatureKey;
use crate::clock::SECOND;
use crate::lives::drive::LifeDriver;
use crate::scenario::SimAlgorithm;

/// The members agree five seconds after their last repair.
const AGREED_NS: u64 = 8 * SECOND;

/// For each limit, how long the cluster must still be whole and equal until no member has a mark.
#[derive(Default)]
pub(super) struct Marks {
    left_ns: [u64; LIMITS],
    followed_ns: u64,
}

impl Marks {
    pub(super) fn follow(&mut self, driver: &mut LifeDriver) {
        let now_ns = driver.simulation.now_ns;
        let passed_ns = now_ns - std::mem::replace(&mut self.followed_ns, now_ns);
        let files: Vec<_> = driver.hosts.iter().filter_map(|host| host.loaded.as_ref()).collect();
        let may_agree = driver.is_whole && files.iter().all(|file| *file == files[0]);
        for (limit, left_ns) in self.left_ns.iter_mut().enumerate() {
            let mut entries = files.iter().map(|file| &file.limits[limit]);
            let Some(first) = entries.next() else { return };
            let differs =
                first.algorithm != SimAlgorithm::FixedWindow && entries.any(|it| it != first);
            if differs || (*left_ns > 0 && !may_agree) {
                *left_ns = AGREED_NS;
            } else {
                *left_ns = left_ns.saturating_sub(passed_ns);
            }
            if *left_ns > 0 && !driver.is_whole {
                let accounts = (0..KEYS).map(|index| FeatureKey::new(limit, index).account());
                accounts.for_each(|account| driver.oracle.doubt_unspread_refunds(account));
            }
        }
    }
}
