//! Who else was a member in the last week. Their denials leave with them.

use compact::SortedMap;
use limiter::internals::{DENIALS_KEPT_NS, MEMBERS_MAX};

/// Beyond this, the member that has been gone longest makes room. Most of the others are gone too
/// then, so a list that lacks them says that it is incomplete anyway.
const NAMES_MAX: usize = 4 * MEMBERS_MAX;

/// The names of other members, each with the latest time at which it was one.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    seen_ns: SortedMap<String, u64>,
    /// The name of this node, if it is a member.
    pub own: Option<String>,
}

impl Roster {
    /// Notes that `name` was a member at `seen_ns`.
    pub fn add(&mut self, name: &str, seen_ns: u64) {
        let latest_ns = self.seen_ns.entry(name.to_owned()).or_default();
        *latest_ns = seen_ns.max(*latest_ns);
        if self.seen_ns.len() > NAMES_MAX {
            let oldest =
                self.seen_ns.iter().min_by_key(|(_, ns)| **ns).map(|(name, _)| name.clone());
            self.seen_ns.remove(&oldest.expect("the roster is full"));
        }
    }

    /// Returns the members of the week before `now_ns`.
    pub fn to_recent(&self, now_ns: u64) -> Vec<(String, u64)> {
        let recent =
            self.seen_ns.iter().filter(|(_, ns)| now_ns.saturating_sub(**ns) <= DENIALS_KEPT_NS);
        recent.map(|(name, ns)| (name.clone(), *ns)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_members_stay_for_a_week() {
        let mut roster = Roster::default();
        (0..300).for_each(|number| roster.add(&number.to_string(), number));
        roster.add("299", 0);
        assert_eq!(roster.to_recent(300).len(), NAMES_MAX);
        assert_eq!(roster.to_recent(299 + DENIALS_KEPT_NS), [("299".to_owned(), 299)]);
    }
}
