//! What operators and users are shown.

mod explain;
pub mod feed;
pub(super) mod history;
pub mod listing;
pub mod mover_views;
pub mod overview;
pub mod reason;
pub(super) mod reporting;
mod request_log;
mod requests;
pub(super) mod status;
pub(super) mod top;

pub use requests::*;
