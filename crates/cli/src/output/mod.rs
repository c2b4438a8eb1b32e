//! Turns the daemon's responses into text. `columns` is always the width of the terminal; see
//! [`coordinatool_cli_common::table`].

mod c_buffer;
pub(crate) mod events;
pub(crate) mod reports;
pub mod status;
pub mod tables;

pub use self::c_buffer::Output;
