//! The web UI of a Lustre site: live status and history of file systems, HSM and high availability.
//!
//! ```text
//! observers ─┐            ┌─▶ site ─▶ alerts, incidents ─┐
//! managers ──┼─▶ collect ─┤                              ├─▶ pages ─▶ http ─▶ browsers
//! daemons ───┘            └─▶ history ─▶ widget ─────────┘             │
//!     ▲                                                                │
//!     └────────────────────────────── actions ◀────────────────────────┘
//! ```
//!
//! Items are public only for this crate's binary, tests and benchmark.

#![warn(unreachable_pub)]

mod actions;
pub mod activity;
mod alerts;
mod auth;
mod cache;
mod charts;
mod cli;
mod collect;
pub mod config;
mod dashboards;
mod data_reports;
mod disk_choice;
mod events;
mod file_names;
mod files;
pub mod history;
mod http;
mod incidents;
pub mod logs;
pub mod metrics;
mod natural_order;
mod notify;
mod pages;
mod planned;
mod rule_preview;
mod search;
mod service;
pub mod site;
pub mod time;
mod undelete;
mod units;
pub mod url;
mod verdict;
pub mod widget;

pub use cli::{Options, main};
