//! Tests the manager as a process: startup, shutdown, files and API.

mod api;
mod backup;
mod beside_hsm;
mod clients;
mod notify;
mod process;
mod reload;
mod state;
mod storage;
