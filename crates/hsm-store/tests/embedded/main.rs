//! Tests of the embedded store, on a simulated disk and in a real directory.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod directory;
mod journal;
