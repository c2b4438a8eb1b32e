//! Tests the agent as a real process, with mock managers that use its protocol.

mod epochs;
mod exits;
mod operations;
mod player;
mod restarts;
mod strangers;
mod tasks;
