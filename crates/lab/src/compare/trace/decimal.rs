//! Parses numbers as programs and spreadsheets write them, using only integer arithmetic.

/// The number `digits` × 10^`exponent`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decimal {
    digits: u128,
    /// The place of the last digit that was written.
    pub(super) exponent: i32,
}

impl Decimal {
    /// Parses `12`, `12.5`, `12,5` or `1.25E+01`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, ""));
        if whole.is_empty() || !whole.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit())
        {
            return None;
        }
        let fraction = &fraction[..fraction.len().min(PLACES_MAX)];
        let append = |sum: u128, digit: u8| sum.checked_mul(10)?.checked_add((digit - b'0').into());
        Some(Self {
            digits: whole.bytes().chain(fraction.bytes()).try_fold(0, append)?,
            exponent: i32::from(exponent.parse::<i8>().ok()?)
                - i32::try_from(fraction.len()).ok()?,
        })
    }

    /// Multiplies by 10^`places` and rounds down. Returns `None` if the result is out of range.
    pub(super) fn shifted(self, places: i32) -> Option<u64> {
        let exponent = self.exponent + places;
        let scale = 10_u128.checked_pow(exponent.unsigned_abs())?;
        let value =
            if exponent < 0 { self.digits / scale } else { self.digits.checked_mul(scale)? };
        value.try_into().ok()
    }

    /// Returns the number if it has no fraction.
    pub(super) fn to_whole(self) -> Option<u64> {
        let scale = 10_u128.checked_pow(self.exponent.min(0).unsigned_abs())?;
        self.shifted(0).filter(|_| self.digits.is_multiple_of(scale))
    }
}

/// Further decimal places are ignored. These reach the nanoseconds of `1.79…e9` seconds.
const PLACES_MAX: usize = 18;
