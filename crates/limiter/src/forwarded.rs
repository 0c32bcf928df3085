//! What the node needs for requests that a gateway forwards. It may change in any release.

pub use crate::check::explain::why_readings::{Reading, ReadingsWhy, Treatment};
pub use crate::check::forwarded::readings::{CheckedReadings, Quotas};
pub use crate::check::forwarded::report::{InvalidToken, REPORT_TOKEN_BYTES_MAX, WantedReport};
pub use crate::model::{
    Ambiguity, CountedEvent, Field, KEY_FIELD, Objection, READINGS_MAX, Readings, ResponsePart,
};
pub use crate::plan::{PATH_IGNORES, shared_spelling};
