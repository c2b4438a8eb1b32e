//! The requests, their data, and the one request that runs for a file.

mod by_file;
pub(super) mod data;
pub(super) mod hints;
pub(crate) mod index;
pub(super) mod requests;
mod running;
pub(super) mod select;
mod stored;
pub(super) mod transitions;
