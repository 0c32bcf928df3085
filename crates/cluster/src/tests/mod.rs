//! Tests of small clusters, with real limiters and real frames on a virtual network.

mod batches;
mod bounds;
mod clocks;
mod commands;
mod corrections;
mod customers;
mod disk;
mod faults;
mod handshake;
mod joining;
mod membership;
mod merges;
mod network;
mod newcomers;
mod parameters;
mod partitions;
mod regions;
mod reloads;
mod reservations;
mod resets;
mod restarts;
mod stored;
mod stragglers;
mod strangers;
mod windows;
