//! The agent as a real process, with managers played by hand that speak its protocol.

mod epochs;
mod exits;
mod operations;
mod player;
mod restarts;
mod strangers;
mod tasks;
