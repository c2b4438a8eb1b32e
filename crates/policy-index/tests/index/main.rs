//! Tests of the index with SQLite, and of its stored formats.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod catalog_format;
mod conformance;
mod encoding;
mod formats;
mod history;
mod journal;
mod released;
mod reports;
mod sqlite;
mod support;
mod survey;
