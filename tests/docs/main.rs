//! The documentation is true: links lead somewhere, commands are those of our programs, what can be typed here is typed, and
//! what a page shows is what is printed.
//!
//! A block that opens with "```sh ci" is typed (`typed`), any other `sh` is only read (`commands`). A block without a word
//! behind its fence that follows a typed one is what that prints, compared by `shown`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod c_differences;
mod commands;
mod links;
mod manuals;
mod page;
mod roff;
mod shown;
mod situations;
mod typed;
