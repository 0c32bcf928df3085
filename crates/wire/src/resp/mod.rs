//! The server side of the Redis serialization protocol, versions 2 and 3.
//!
//! Commands borrow from their input, unless they have quotes. The parser checks every length
//! against a bound before using it.

mod inline;
mod parser;
mod writer;

pub use parser::{
    ARGUMENT_BYTES_MAX, ARGUMENTS_MAX, Arguments, COMMAND_BYTES_MAX, Parsed, RespError, parse,
};
pub use writer::{RespVersion, RespWriter};
