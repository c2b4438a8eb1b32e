//! Tests of the index with real databases.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod catalog_format;
mod conformance;
mod encoding;
mod formats;
mod journal;
#[cfg(feature = "postgresql")]
mod postgresql;
mod reports;
mod sqlite;
mod support;
mod survey;
