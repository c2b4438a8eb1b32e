//! An archive destination in an S3 bucket. coordinatool-mover(8) describes its options, and
//! `docs/internals/archive-format.md` its objects. The module [`bucket`](coordinatool_archive::bucket) of the crate
//! `coordinatool-archive` decides which objects a request reads and writes.
//!
//! | layer | modules |
//! |---|---|
//! | operations | `objects`, `upload`, `multipart`, `download`, `parts`, `paths`, `versions`, `bucket_test` |
//! | cold storage | `cold` |
//! | formats | [`settings`], [`credentials`], `metadata`, [`sparse`], `evidence`, `failure`, [`xml`] |
//! | requests | `client` (retries), `request` (signatures), `session` (timeouts), `transport` (connections), `tls` |
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

mod bucket_test;
mod client;
mod cold;
pub mod credentials;
mod download;
mod evidence;
mod failure;
mod lifecycle;
mod metadata;
mod multipart;
mod objects;
mod parts;
mod paths;
mod request;
mod session;
pub mod settings;
pub mod sparse;
mod tls;
mod transport;
mod upload;
mod versions;
pub mod xml;

pub use bucket_test::{BucketTest, DamagedUpload};
pub use client::OpenError;
pub use objects::{S3, S3Objects, open};
pub use tls::TlsError;
