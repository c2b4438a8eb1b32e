//! Reads an object in parallel ranges.

use std::fs::File;
use std::ops::Range;

use coordinatool_archive::transfer::write_sparse;
use coordinatool_archive::{Checksum, Control, Error, RangeHasher, Result};
use futures_util::TryStreamExt;
use hyper::body::Bytes;
use object_store::{Attributes as Headers, GetOptions, GetResult, ObjectStore};

use crate::client::{Client, Retry};
use crate::failure::{AttemptResult, Failure};
use crate::metadata::{self, Form};
use crate::parts::{self, CHUNK_BYTES, MIN_PART_BYTES};
use crate::session::Session;
use crate::sparse::{Packing, SUMMARY_BYTES, Summary};
use coordinatool_archive::bucket::Key;

/// Downloads an object and computes the checksum of the file's data. Also writes the data to `target`, if
/// there is one.
pub(crate) struct Download<'a> {
    packing: Packing,
    target: Option<&'a File>,
    control: &'a Control,
    hasher: RangeHasher,
}

impl<'a> Download<'a> {
    /// `size` is the size of the Lustre file. An object of another length either omits the file's holes, or
    /// is damaged.
    pub(crate) fn new(size: u64, target: Option<&'a File>, control: &'a Control) -> Self {
        Self::with_packing(Packing::plain(size), target, control)
    }

    fn with_packing(packing: Packing, target: Option<&'a File>, control: &'a Control) -> Self {
        Self { hasher: RangeHasher::new(packing.file_size()), packing, target, control }
    }

    pub(crate) fn read_memory(mut self, content: &[u8]) -> Result<Checksum> {
        let (length, size) = (content.len() as u64, self.packing.file_size());
        if length != size {
            self.packing = Packing::parse(content)
                .filter(|packing| packing.file_size() == size && packing.object_length() == length)
                .ok_or_else(|| {
                    Error::Damaged("the object of a sparse file has a damaged header".to_owned())
                })?;
        }

        self.hash_and_write(0, content)?;
        Ok(self.hasher.finish())
    }

    pub(crate) fn read_object(self, client: &Client, key: &str) -> Result<Checksum> {
        // Most objects are plain, and need no request for a header.
        let error = match self.read_plain(client, key) {
            Err(error @ Error::Damaged(_)) => error,
            result => return result,
        };
        let packing = read_packing(client, key, Retry::Transfer(self.control))?;
        let Some(packing) = packing.filter(|packing| packing.file_size() == self.packing.file_size()) else {
            return Err(error);
        };

        // Empty the target first. If the object was replaced meanwhile, the first attempt has left data of
        // the former object where holes belong.
        if let Some(target) = self.target {
            target.set_len(0).map_err(|error| Error::lustre("resize the file", error))?;
        }
        Self::with_packing(packing, self.target, self.control).read_parts(client, key)
    }

    fn read_plain(&self, client: &Client, key: &str) -> Result<Checksum> {
        // A small object is read as one range, and the response includes the object's length. For a larger
        // object, check the length first, because later ranges could lie beyond its end.
        let size = self.packing.file_size();
        if size > MIN_PART_BYTES {
            let object =
                client.call_with_retries(Retry::Transfer(self.control), "look up", key, async |session| {
                    session.head(&client.settings.path(key)).await
                })?;
            if object.meta.size != size {
                return Err(wrong_length(client, key, size));
            }
        }
        self.read_parts(client, key)
    }

    fn read_parts(&self, client: &Client, key: &str) -> Result<Checksum> {
        let ranges = parts::of_file(self.packing.object_length())?;
        parts::in_parallel(&ranges, self.control, |_, range| self.read_range(client, key, range))?;
        Ok(self.hasher.finish())
    }

    /// Downloads a range of the object and writes it in chunks. A retry continues after the last complete
    /// chunk.
    fn read_range(&self, client: &Client, key: &str, mut remaining: Range<u64>) -> Result<()> {
        let expected_length = self.packing.object_length();
        client.call_with_retries(Retry::Transfer(self.control), "read", key, async |session| {
            let response = get_range(client, session, key, remaining.clone()).await?;
            // The range is beyond the object's end, or the object has another length than the copy must have.
            let Some(response) = response.filter(|response| response.meta.size == expected_length) else {
                return Err(wrong_length(client, key, expected_length).into());
            };

            // The pieces from the network have any length. Collect them into chunks, so that each write is
            // large.
            let mut body = response.into_stream();
            let mut unconsumed = Bytes::new();
            let mut chunk = Vec::new();
            for range in parts::split(remaining.clone(), CHUNK_BYTES as u64) {
                let length = (range.end - range.start) as usize;
                chunk.clear();
                chunk.reserve_exact(length);
                while chunk.len() < length {
                    if unconsumed.is_empty() {
                        let next = body.try_next().await?;
                        unconsumed = next.ok_or_else(|| Failure::transport("the response is too short"))?;
                    }
                    chunk.extend_from_slice(&unconsumed.split_to(unconsumed.len().min(length - chunk.len())));
                }

                session.blocking(|| self.hash_and_write(range.start, &chunk))?;
                // A retry runs this closure again, and requests only what is left.
                remaining.start = range.end;
            }
            Ok(())
        })
    }

    /// `offset` is the position of the chunk in the object.
    fn hash_and_write(&self, offset: u64, chunk: &[u8]) -> Result<()> {
        for (file_offset, piece) in self.packing.pieces(offset..offset + chunk.len() as u64) {
            let data = &chunk[piece];
            self.hasher.add(file_offset, data);
            if let Some(target) = self.target {
                write_sparse(target, file_offset, data)
                    .map_err(|error| Error::lustre("write the file", error))?;
            }
        }
        self.control.advance(chunk.len() as u64)
    }
}

fn wrong_length(client: &Client, key: &str, expected: u64) -> Error {
    let location = client.settings.location(key);
    Error::Damaged(format!("the copy {location} is damaged: its length is not {expected} bytes"))
}

/// Returns the size of the file if the object of `length` bytes is packed.
pub(crate) fn packed_file_size(
    client: &Client,
    key: Key,
    length: u64,
    headers: &Headers,
) -> Result<Option<u64>> {
    match metadata::form(length, headers) {
        Form::Packed { file_size } => Ok(Some(file_size)),
        Form::Unknown if length >= SUMMARY_BYTES => {
            let start = read_start(client, &key.to_string(), SUMMARY_BYTES, Retry::Briefly)?;
            let summary = Summary::parse(&start).filter(|summary| summary.generation == key.generation);
            Ok(summary.map(|summary| summary.file_size))
        }
        Form::Plain | Form::Unknown => Ok(None),
    }
}

fn read_packing(client: &Client, key: &str, retry: Retry<'_>) -> Result<Option<Packing>> {
    let Some(summary) = Summary::parse(&read_start(client, key, SUMMARY_BYTES, retry)?) else {
        return Ok(None);
    };
    Ok(Packing::parse(&read_start(client, key, summary.header_length, retry)?))
}

/// Returns the first `length` bytes of an object, or all of a shorter one.
pub(crate) fn read_start(client: &Client, key: &str, length: u64, retry: Retry<'_>) -> Result<Bytes> {
    client.call_with_retries(retry, "read", key, async |session| {
        match get_range(client, session, key, 0..length).await? {
            Some(response) => Ok(response.bytes().await?),
            None => Ok(Bytes::new()),
        }
    })
}

/// Returns `None` if the object ends before the range.
async fn get_range(
    client: &Client,
    session: &Session,
    key: &str,
    range: Range<u64>,
) -> AttemptResult<Option<GetResult>> {
    let options = GetOptions { range: Some(range.into()), ..Default::default() };
    match session.store.get_opts(&client.settings.path(key), options).await.map_err(Failure::from) {
        Err(failure) if failure.is_beyond_the_end() => Ok(None),
        result => result.map(Some),
    }
}
