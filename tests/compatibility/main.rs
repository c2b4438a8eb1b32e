//! Compatibility with released versions: exported Rust names and stored data.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod released_names;
mod samples;
mod stored_formats;
