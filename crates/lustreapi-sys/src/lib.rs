//! The Lustre HSM ABI, from Lustre 2.10 to master, on 64-bit little-endian machines.
//!
//! This crate holds the binary formats and nothing else: no ioctl is made here and no Lustre header or library is
//! needed to build it. [`abi`] has the C structures with their sizes and offsets asserted at compile time, [`ioctl`] the
//! request numbers, [`kuc`] the frames that the kernel writes into a copytool's pipe and [`hal`] the action lists inside
//! them. [`Fid`] is the file identifier as Rust code wants to hold it.

#![warn(missing_docs)]

pub mod abi;
pub mod fid;
pub mod hal;
pub mod ioctl;
pub mod kuc;
pub mod request;

/// The types as the system's Lustre headers have them (`LUSTRE_INCLUDE`, else `/usr/include`), made by bindgen. [`abi`] has
/// the same, written by hand and checked.
#[cfg(feature = "bindgen")]
#[allow(missing_docs, non_camel_case_types, non_upper_case_globals, non_snake_case, clippy::all)]
pub mod system {
    include!(concat!(env!("OUT_DIR"), "/system.rs"));
}

pub use fid::{Fid, ParseFidError};
