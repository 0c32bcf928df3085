//! Converts counts to the units of a report.

use crate::clock::NS_PER_MS;

/// `part` in percent of `whole`, or 100 if `whole` is 0.
pub(crate) fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 { 100.0 } else { part as f64 * 100.0 / whole as f64 }
}

/// Converts nanoseconds to milliseconds.
pub(crate) fn ms(ns: u64) -> f64 {
    ns as f64 / NS_PER_MS as f64
}
