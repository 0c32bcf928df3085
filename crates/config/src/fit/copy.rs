//! How the text of [`crate::write_limits`] says whether its limits are fitted, and to what. It has no
//! `[cluster]` that could give the size of the fleet.

use limiter::internals::Fitting;

use crate::table::cluster::MEMBERS_MAX;

const UNFITTED: &str = "fit_limits = false\n";
const FITTED_TO: &str = "# rlnode has fitted these limits to this many hosts: ";

/// The start of the text, if one of its limits has this `fitting`.
pub(crate) fn first_lines(fitting: Option<&Fitting>) -> String {
    let Some(fitting) = fitting else { return UNFITTED.to_owned() };
    format!("{FITTED_TO}{}\n", fitting.fit.hosts)
}

/// The size of the fleet, if `text` is a copy of fitted limits.
pub(crate) fn hosts(text: &str) -> Option<usize> {
    let hosts = text.lines().find_map(|line| line.strip_prefix(FITTED_TO))?;
    hosts.parse().ok().filter(|hosts| (1..=MEMBERS_MAX).contains(hosts))
}

/// What to put before `text`. A copy in a stored recording spells out its values, and does not say so.
pub(crate) fn lacking_line(text: &str) -> &'static str {
    let says_it = hosts(text).is_some() || text.lines().any(|it| it.starts_with("fit_limits"));
    if says_it { "" } else { UNFITTED }
}
