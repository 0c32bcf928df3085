//! Remembers the other members of the last week, so that a report can name those that it lacks.

use compact::SortedMap;
use parking_lot::Mutex;
use persist::denials::Roster;

use super::Node;

impl Node {
    /// The storage carries it to the next process.
    pub fn roster(&self) -> &Mutex<Roster> {
        &self.roster
    }

    /// The other members of the last week, each with the milliseconds since it last was one.
    pub fn members_seen_ago_ms(&self, status: &member::Status) -> SortedMap<String, u64> {
        let now_ns = self.clock().now_ns();
        self.note_members(status);
        let seen = self.roster.lock().to_recent(now_ns).into_iter();
        seen.map(|(name, seen_ns)| (name, now_ns.saturating_sub(seen_ns) / 1_000_000)).collect()
    }

    /// Notes the members in `status`, which lists those that are gone only for an hour.
    pub fn note_members(&self, status: &member::Status) {
        let now_ns = self.clock().now_ns();
        let present = status.cluster.peers.iter().filter_map(|it| Some((it.name.as_ref()?, 0)));
        let forgotten = status.forgotten.iter().map(|it| (&it.name, it.ago_ms));
        let left = status.left.iter().map(|it| (&it.name, it.ago_ms.unwrap_or(0)));
        let mut roster = self.roster.lock();
        for (name, ago_ms) in present.chain(forgotten).chain(left) {
            roster.add(name, now_ns.saturating_sub(ago_ms * 1_000_000));
        }
    }
}
