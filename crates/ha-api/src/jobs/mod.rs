//! The progress of commands that change a whole file system or site. Such a command has one *job* per
//! affected target or host.

pub mod detailed_status;
pub mod status;
