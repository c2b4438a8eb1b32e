//! Tests of `ctool`, `coordinatool-client` and `halo`, mostly against mock servers.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod command_tree;
mod connection;
mod failover;
mod first_guesses;
mod ha;
mod ha_manager;
mod ha_offline;
mod ha_support;
mod halo;
mod monitoring;
mod output;
mod prompts;
mod queue;
mod setup;
mod site;
mod support;
mod support_bundle;
mod terminal;
