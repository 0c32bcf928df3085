//! One module for each table of the file. It declares the table's settings in a schema, and reads
//! them into a struct.

pub(crate) mod access;
pub(crate) mod admin;
pub(crate) mod audit;
pub(crate) mod cluster;
pub(crate) mod conflicts;
pub(crate) mod count;
pub(crate) mod customers;
pub(crate) mod envoy;
pub(crate) mod exact;
pub(crate) mod forgetting;
pub(crate) mod headers;
mod json_list;
pub(crate) mod key_override;
pub(crate) mod limits;
pub(crate) mod listen;
pub(crate) mod lists;
mod locate;
pub(crate) mod lockout;
pub(crate) mod memory;
pub(crate) mod network_lines;
pub(crate) mod node;
pub(crate) mod node_advice;
pub(crate) mod overdraft;
pub(crate) mod paths;
mod per_node;
mod quota;
pub(crate) mod region;
pub(crate) mod request;
pub(crate) mod reservations;
pub(crate) mod selector;
pub(crate) mod storage;
pub(crate) mod unix;
