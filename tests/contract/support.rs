//! The parts of the test kit that the programs use. They are entries, so their imports stay.

pub(crate) use testkit::time::{self, PATIENCE};
