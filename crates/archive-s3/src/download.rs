//! Reads an object in parallel ranges.

use std::fs::File;
use std::ops::Range;

use coordinatool_archive::transfer::write_sparse;
use coordinatool_archive::{Checksum, Control, Error, RangeHasher, Result};
use futures_util::TryStreamExt;
use object_store::{GetOptions, ObjectStore};

use crate::client::{Client, Retry};
use crate::failure::Failure;
use crate::parts::{self, CHUNK_BYTES};

/// Hashes the bytes of an object, and writes them to the target if there is one.
pub struct Download<'a> {
    size: u64,
    target: Option<&'a File>,
    control: &'a Control,
    hasher: RangeHasher,
}

impl<'a> Download<'a> {
    pub fn new(size: u64, target: Option<&'a File>, control: &'a Control) -> Self {
        Self { size, target, control, hasher: RangeHasher::new(size) }
    }

    pub fn read_memory(self, content: &[u8]) -> Result<Checksum> {
        self.write(0, content)?;
        Ok(self.hasher.finish())
    }

    pub fn read_object(self, client: &Client, key: &str) -> Result<Checksum> {
        let ranges = parts::of_file(self.size)?;
        parts::in_parallel(&ranges, self.control, |_, range| self.read_range(client, key, range))?;
        Ok(self.hasher.finish())
    }

    /// A retry continues after the last complete chunk.
    fn read_range(&self, client: &Client, key: &str, mut remaining: Range<u64>) -> Result<()> {
        client.call(Retry::Transfer(self.control), "read", key, async |session| {
            let options = GetOptions { range: Some(remaining.clone().into()), ..Default::default() };
            let mut body = session.store.get_opts(&client.settings.path(key), options).await?.into_stream();
            let mut received = hyper::body::Bytes::new();
            let mut chunk = Vec::new();
            for range in parts::split(remaining.clone(), CHUNK_BYTES as u64) {
                let length = (range.end - range.start) as usize;
                chunk.clear();
                chunk.reserve_exact(length);
                while chunk.len() < length {
                    if received.is_empty() {
                        let next = body.try_next().await?;
                        received = next.ok_or_else(|| Failure::transport("the response is too short"))?;
                    }
                    chunk.extend_from_slice(&received.split_to(received.len().min(length - chunk.len())));
                }
                session.blocking(|| self.write(range.start, &chunk))?;
                remaining.start = range.end;
            }
            Ok(())
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<()> {
        self.hasher.add(offset, data);
        if let Some(target) = self.target {
            write_sparse(target, offset, data).map_err(|error| Error::lustre("write the file", error))?;
        }
        self.control.advance(data.len() as u64)
    }
}
