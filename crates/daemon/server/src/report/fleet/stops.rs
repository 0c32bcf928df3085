//! Names the members whose gateway has stopped asking.
//!
//! A drained host looks the same, and a pipeline that drains one waits for the exit code 0. The
//! result is therefore a notice.

use std::time::Duration;

use config::display;
use serving::node::traffic::BUSY_CHECKS_MIN;

use super::FleetNotice;

/// `stops` has the members whose steady traffic has ended, with the seconds since then.
/// `fleet_checks` are those of all members in the last minute.
pub(super) fn notices<'r>(
    stops: impl Iterator<Item = (&'r str, u64)>,
    fleet_checks: u64,
) -> Vec<FleetNotice> {
    // If the others are quiet too, the callers may simply have gone.
    if fleet_checks < BUSY_CHECKS_MIN {
        return Vec::new();
    }
    let notice = |(name, ago_s): (&str, u64)| FleetNotice {
        kind: Some("no_checks".to_owned()),
        subjects: vec![name.to_owned()],
        text: format!(
            "its checks stopped {} ago, while other members stay busy; unless the host is \
             drained, its requests may pass unchecked, so look at its gateway",
            display::duration(Duration::from_secs(ago_s))
        ),
    };
    stops.map(notice).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_is_named_only_while_others_are_busy() {
        let found = |fleet_checks| notices([("b", 300)].into_iter(), fleet_checks);
        assert_eq!(found(BUSY_CHECKS_MIN - 1), []);
        let [notice] = found(BUSY_CHECKS_MIN).try_into().unwrap();
        assert_eq!(notice.subjects, ["b"]);
        assert!(notice.text.contains("stopped 5 min ago"), "{notice:?}");
    }
}
