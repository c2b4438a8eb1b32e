//! The state of the engine, in parts.
//!
//! Each part keeps its collections private and never returns a mutable reference into them. The records
//! inside, such as [`hosts::HostEntry`], have public fields, but code outside their part only gets shared
//! references. So every change of the state is one of the `&mut self` methods in this directory.
//!
//! A part changes only itself. It sets no timers, sends nothing and calls no other part.

pub(crate) mod answers;
pub(crate) mod commands;
pub(crate) mod eligibility;
pub(crate) mod fencing;
pub(crate) mod groups;
pub(crate) mod hosts;
pub(crate) mod hsm;
pub(crate) mod jobs;
pub(crate) mod leadership;
pub(crate) mod operations;
pub(crate) mod protections;
pub(crate) mod resources;
mod rivals;
pub(crate) mod service_nodes;
pub(crate) mod stored;
