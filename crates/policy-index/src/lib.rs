//! The policy engine's index in SQLite or PostgreSQL, and the journal of deleted files.
//!
//! Both databases have the same tables. A table has a column for each value that queries search by, and one
//! column with the [`encoding`] of all other values. `read` and `write` hold the queries.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod backend;
mod database;
pub mod encoding;
pub mod journal;
mod notices;
mod pass_queue;
mod pool;
#[cfg(feature = "postgresql")]
pub mod postgresql;
mod read;
mod schema;
mod sqlite;
mod write;

pub use self::database::Database;
pub use self::journal::Journal;
pub use self::pass_queue::{PassQueue, PassTicket};
