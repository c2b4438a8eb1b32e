//! Tests the agent as a real process, with mock managers that use its protocol.

mod connections;
mod epochs;
mod exits;
mod operations;
mod restarts;
mod support;
mod tasks;
