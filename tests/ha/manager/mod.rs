//! The manager as a process: its start and stop, its files, its API.

mod api;
mod beside_hsm;
mod clients;
mod notify;
mod process;
mod reload;
mod state;
mod storage;
