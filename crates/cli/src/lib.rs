//! The command line of coordinatool: the program `ctool`, which is also installed as `coordinatool-client`.
//!
//! A command line passes through three layers, and each layer is unaware of the code that calls it:
//!
//! 1. [`options`] defines the syntax and the help. [`router`] chooses the parser: the command [`tree`], the
//!    [`aliases`] from earlier releases, or the C-compatible options in [`args`]. If none accepts the line,
//!    `guesses` finds the command that was meant.
//! 2. `dispatch` calls one of the commands in the table below. They take parsed options, and return an
//!    [`outcome`].
//! 3. [`output`] turns the daemon's responses into text. It imports neither options nor commands.
//!
//! | commands | implementation |
//! |---|---|
//! | `status`, `doctor` | `status` and `doctor`; `site` queries the services on other hosts for them |
//! | `support-bundle` | `support_bundle` |
//! | `file` | [`files`], which calls Lustre directly |
//! | `copy`, `policy`, `find`, `du`, `undelete`, `recover` | `external`, which runs another program |
//! | some of these for an ordinary user | [`users`], which calls the services with a MUNGE credential |
//! | `request`, `mover`, `hsm` | [`hsm`], which calls the daemon's API |
//! | `ha`, `fs`, `job`, `site`, `cert` | the crate `coordinatool-cli-ha`, with the feature `ha` |
//! | `setup` | the crate `coordinatool-setup`, with the feature `ha` |
//! | `-Q`, `--lock` and the other C options | `c_client`, with [`connection`], [`queue`] and [`mover`] |
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

mod c_client;
pub mod complete;
pub mod connection;
mod destructive;
mod dispatch;
mod doctor;
mod external;
pub mod files;
mod guesses;
pub mod hsm;
pub mod local;
pub mod mover;
mod nagios;
pub mod options;
pub mod outcome;
pub mod output;
mod policy_engines;
mod psk;
pub mod queue;
pub mod released;
pub mod router;
pub mod settings;
mod site;
mod status;
pub mod stream;
#[cfg(feature = "ha")]
mod support_bundle;
mod typed_command;
pub mod users;

pub use self::c_client::main;
pub use self::options::{aliases, args, tree};
pub use self::router::program;
