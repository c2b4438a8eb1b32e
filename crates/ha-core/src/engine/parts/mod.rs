//! The state of the engine, in parts.
//!
//! Each part keeps its collections private and never returns a mutable reference into them. The records inside, such as
//! [`hosts::HostEntry`], have public fields, but code outside their part only gets shared references. So every change of the
//! state is one of the `&mut self` methods in this directory.
//!
//! A part changes only itself. It sets no timers, sends nothing and calls no other part.

pub mod answers;
pub mod commands;
pub mod eligibility;
pub mod event_details;
pub mod fencing;
pub mod groups;
pub mod hosts;
pub mod hsm;
pub mod jobs;
pub mod leadership;
pub mod operations;
pub mod protections;
pub mod resources;
pub mod service_nodes;
pub mod stored;
