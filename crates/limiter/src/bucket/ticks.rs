//! Arithmetic on ticks, which need 128 bits in intermediate results.

/// Divides and rounds towards zero. Nearly all values fit the much cheaper 64-bit division.
#[inline]
pub(super) fn divide(ticks: i128, divisor: u64) -> i128 {
    match u64::try_from(ticks) {
        Ok(ticks) => (ticks / divisor).into(),
        Err(_) => ticks / i128::from(divisor),
    }
}

/// Clamps `ticks` to 64 bits.
pub(crate) fn saturated(ticks: i128) -> i64 {
    i64::try_from(ticks).unwrap_or(if ticks < 0 { i64::MIN } else { i64::MAX })
}
