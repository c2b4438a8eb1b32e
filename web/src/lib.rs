//! The page of a Lustre site: its file systems, targets and servers, live and with their history.
//!
//! It asks the observers of the servers ([`ask`]) and nobody else, keeps what they say now ([`site`]) and a history of figures in
//! files of fixed size ([`history`]), and shows both ([`pages`], [`charts`]) to whoever has an account ([`accounts`]). It changes
//! nothing on any server.

pub mod accounts;
pub mod ask;
pub mod charts;
pub mod figures;
pub mod history;
pub mod metrics;
pub mod options;
pub mod pages;
pub mod problems;
pub mod server;
pub mod site;
pub mod units;
