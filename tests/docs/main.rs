//! Checks the manual against the programs: links resolve, commands parse, and sample output is current.
//!
//! [`executed`] runs the code blocks marked `sh ci`. If such a block is directly followed by a block without a
//! language tag, the second block must match the output of the first, after both have been [`normalize`]d.
//! [`commands`] parses the commands in the other blocks without running them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod c_differences;
mod commands;
mod executed;
mod links;
mod manuals;
mod messages;
mod normalize;
mod page;
mod roff;
mod troubleshooting;
