//! The page of a Lustre site: file systems, HSM and high availability, live and with their history.
//!
//! ```text
//! observers ─┐            ┌─▶ site ─▶ alerts, events ─┐
//! managers ──┼─▶ collect ─┤                           ├─▶ pages ─▶ http ─▶ browsers
//! daemons ───┘            └─▶ history ─▶ widget ──────┘             │
//!     ▲                                                             │
//!     └──────────────────────────── orders ◀────────────────────────┘
//! ```
//!
//! What is public here is so for the program, its tests and its benchmark.

pub mod address;
mod alerts;
mod auth;
mod cache;
mod charts;
mod cli;
mod collect;
pub mod config;
mod dashboards;
mod events;
pub mod figures;
mod files;
pub mod history;
mod http;
mod orders;
mod pages;
mod service;
pub mod site;
pub mod time;
mod units;
pub mod widget;

pub use cli::main;
