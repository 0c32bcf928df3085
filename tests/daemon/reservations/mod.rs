//! Reservations through every protocol and command, and when things fail.

mod commands;
mod failures;
mod frames;
mod http;
mod redis;
mod settings;
