//! What the node needs for requests that a gateway forwards. It may change in any release.

pub use crate::check::readings::{CheckedReadings, Quotas};
pub use crate::check::report::{InvalidToken, REPORT_TOKEN_BYTES_MAX, WantedReport};
pub use crate::check::why_readings::{Reading, ReadingsWhy, Treatment};
pub use crate::model::{
    Ambiguity, CountedEvent, Field, KEY_FIELD, Objection, READINGS_MAX, Readings, ResponsePart,
};
pub use crate::plan::{CountError, shared_spelling};
