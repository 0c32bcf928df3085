//! What all tables share: their schemas, typed values with positions, and error messages.

pub(crate) mod characters;
pub(crate) mod error;
pub(crate) mod list;
pub(crate) mod schema;
pub(crate) mod secrets;
pub(crate) mod section;
pub(crate) mod value;
pub(crate) mod window;
