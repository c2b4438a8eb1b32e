//! The HA role: a process of its own around [`coordinatool_ha_core::engine`].
//!
//! ```text
//! api ──asks──▶ shell ──▶ ha::engine::Engine ──records──▶ journal (a thread), or etcd
//!                 ▲                                          │ durable
//!                 │                        effects ◀─────────┘
//!                 ├──── links ◀── Connect, Send, Close
//!                 └──── fence_agent ◀── CallDevice
//!
//! api, notify ──ask──▶ handle::Manager
//! ```
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool` has the
//! stable names.

pub mod api;
mod batching;
mod etcd;
pub mod fence_agent;
pub mod handle;
mod journal;
mod links;
mod listeners;
mod names;
mod notify;
pub mod options;
pub mod process;
pub mod reload;
pub(crate) mod restart;
mod shell;
