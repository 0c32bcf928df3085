//! Checks the examples of `README.md`, docs/guide, docs/connect and docs/operate with the built
//! binary.
//!
//! | code block | what must hold | a new block needs |
//! |---|---|---|
//! | `toml` | [`configurations`]: `rlnode validate` accepts it | nothing |
//! | `sh`, `console` | [`commands`]: its subcommands and flags exist | nothing |
//! | `console` | [`sessions`]: its commands print what it shows | a marker, and a line in its page's set-up |
//!
//! The tables of calls have their tests in `tests/cookbook`, and the recipes of gateways and
//! clients in `tests/daemon/integrations`.

mod commands;
mod configurations;
mod output;
mod page;
mod sessions;
