//! The HA manager process: the I/O shell around [`coordinatool_ha_core::engine`].
//!
//! ```text
//! api, notify ──▶ handle::Manager
//!                       │ requests
//!                       ▼
//!      ┌────────────▶ shell ── events ──▶ coordinatool_ha_core::engine::Engine
//!      │                                        │ records and effects
//!      │                                        ▼
//!      │                         journal (a thread) or etcd stores the records
//!      │                                        │ effects, once the records are durable
//!      ├── links ◀──── Connect, Send, Close ────┤
//!      └── fence_agent ◀──── CallDevice ────────┘
//! ```
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod api;
mod batching;
mod configuration;
mod etcd;
pub mod fence_agent;
pub mod handle;
mod hsm;
mod journal;
mod links;
mod listeners;
mod names;
mod notify;
pub mod options;
pub mod process;
mod released;
pub mod reload;
pub(crate) mod restart;
mod shell;
mod text;
