//! The plain data that callers and peers pass in and get back. It has no state and decides nothing.

mod calendar;
mod decision;
mod delta;
mod history;
pub(crate) mod ip;
mod ledger;
mod limit;
mod members;
mod network;
mod operation;
mod request;
mod reservation;
mod round_trip;
mod saved;
mod take;
mod view;
mod witness;

pub use calendar::*;
pub use decision::*;
pub use delta::*;
pub use history::*;
pub use ip::{caller_network, forwarded_addresses};
pub use ledger::*;
pub use limit::*;
pub use members::*;
pub use network::*;
pub use operation::*;
pub use request::*;
pub use reservation::*;
pub use round_trip::*;
pub use saved::*;
pub use take::*;
pub use view::*;
pub use witness::*;
