//! Remembers the members that were forgotten, because they vanish from every other status.

use std::collections::VecDeque;

use cluster::ForgetError;

use super::run::SyncLoop;
use crate::status::ForgottenMember;

/// Long enough for a person who is called to look.
const KEPT_NS: u64 = 3_600_000_000_000;

/// The members that were forgotten without having left, each with the time. The oldest comes first.
#[derive(Debug, Default)]
pub(super) struct ForgottenLog(VecDeque<(String, u64)>);

impl ForgottenLog {
    pub(super) fn add(&mut self, now_ns: u64, name: &str) {
        self.remove(name);
        if self.0.len() == limiter::internals::MEMBERS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((name.to_owned(), now_ns));
    }

    /// Call this when the member is back, or an operator has given it up.
    pub(super) fn remove(&mut self, name: &str) {
        self.0.retain(|(forgotten, _)| forgotten != name);
    }

    pub(super) fn status(&self, now_ns: u64) -> Vec<ForgottenMember> {
        let recent = self.0.iter().filter_map(|(name, at_ns)| {
            let ago_ns = now_ns.saturating_sub(*at_ns);
            (ago_ns < KEPT_NS)
                .then(|| ForgottenMember { name: name.clone(), ago_ms: ago_ns / 1_000_000 })
        });
        recent.collect()
    }
}

impl SyncLoop {
    /// Forgets `name` for an operator, who may come later than `forget_after`.
    pub(super) fn forget(&mut self, now_ns: u64, name: &str) -> Result<(), ForgetError> {
        let is_reported = self.forgotten.status(now_ns).iter().any(|it| it.name == name);
        match self.machine.forget(now_ns, name) {
            Err(ForgetError::Unknown) if is_reported => {
                self.machine.dismiss(now_ns, name);
                Ok(())
            }
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_members_stay_for_an_hour_or_until_they_return() {
        let mut log = ForgottenLog::default();
        (0..70).for_each(|number| log.add(number, &format!("n{number}")));
        log.remove("n68");
        assert_eq!(log.status(100).len(), 63);
        let names: Vec<_> = log.status(KEPT_NS + 66).into_iter().map(|it| it.name).collect();
        assert_eq!(names, ["n67", "n69"]);
    }
}
