//! Creates the object of a copy, from a Lustre file or from another object.
//!
//! A *side object* holds a path or a layout that is too long for the headers of the copy. A *receipt* is the
//! ETag and the SHA-256 that the server returns for what it has stored.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use coordinatool_archive::{Checksum, Control, Error, NewCopy, RangeHasher, Result, transfer};
use hyper::body::Bytes;
use object_store::{Attribute, ObjectStoreExt, PutPayload};

use crate::client::{Client, Retry};
use crate::download::{self, Download};
use crate::evidence::{Digester, Digests, Receipt};
use crate::metadata::{self, Encoded};
use crate::multipart::{Intended, Parts, Upload};
use crate::parts::{self, CHUNK_BYTES};
use crate::sparse::{MIN_SAVED_BYTES, Packing};
use coordinatool_archive::bucket::Key;

/// Objects up to this length are read once, into memory, and need a single request.
const MAX_BUFFERED_BYTES: usize = 8 << 20;

pub(crate) fn store(client: &Client, new: &NewCopy<'_>, control: &Control) -> Result<Key> {
    let source = Source::new(new)?;
    if source.packing.object_length() <= MAX_BUFFERED_BYTES.min(control.memory_bytes() / 4) as u64 {
        store_buffered(client, new, &source, control)
    } else {
        store_in_parts(client, new, &source, control)
    }
}

fn store_buffered(client: &Client, new: &NewCopy<'_>, source: &Source<'_>, control: &Control) -> Result<Key> {
    let length = source.packing.object_length();
    let _memory = control.reserve(length as usize)?;
    let hasher = RangeHasher::new(source.packing.file_size());
    let chunks = chunks(0..length).map(|range| {
        let chunk = source.read_and_hash(source.file, range, &hasher)?;
        control.advance(chunk.len() as u64).map(|()| chunk)
    });
    let payload = chunks.collect::<Result<PutPayload>>()?;

    let (key, encoded) = describe(client, new, source, hasher.finish());
    (new.approve)(key.checksum)?;
    put_side_objects(client, key, &encoded, control)?;
    client.put_object(Retry::Transfer(control), &key.to_string(), &payload, &encoded.headers)?;
    Ok(key)
}

/// Reads the file twice, because S3 requires the metadata and each part's digest before the data.
fn store_in_parts(client: &Client, new: &NewCopy<'_>, source: &Source<'_>, control: &Control) -> Result<Key> {
    let (length, file_size) = (source.packing.object_length(), source.packing.file_size());
    let ranges = parts::of_file(length)?;
    let hasher = RangeHasher::new(file_size);
    let hashed = parts::in_parallel(&ranges, control, |_, part| digest(source, part, &hasher, control))?;
    let (digests, checksums): (Vec<_>, Vec<_>) = hashed.into_iter().unzip();

    let (key, encoded) = describe(client, new, source, hasher.finish());
    let upload = Upload::begin(client, key, &encoded.headers, Parts::Sent, control)?;
    let parts = parts::in_parallel(&ranges, control, |index, part| {
        let chunks = || reread(source, part.clone(), checksums[index], control);
        upload.send_part(index, part.end - part.start, &digests[index], chunks)
    })?;

    (new.approve)(key.checksum)?;
    put_side_objects(client, key, &encoded, control)?;
    let receipt = Some(Receipt::expected_for_parts(&digests));
    upload.complete(&parts, &Intended { length, file_size, checksum: key.checksum, receipt })?;
    Ok(key)
}

/// Copies the object `source` to `key` with its metadata and side objects, in the configured storage class if
/// there is one. Fails if the data turns out not to have the checksum in `source`.
///
/// A large object is copied within the server. It is downloaded only to verify it, if the server's receipts
/// do not prove that the parts are right.
pub(crate) fn duplicate(client: &Client, source: Key, key: Key, control: &Control) -> Result<()> {
    // The object of a sparse file omits the holes, and is shorter than the file.
    let name = source.to_string();
    let object = client.call_with_retries(Retry::Transfer(control), "look up", &name, async |session| {
        session.head(&client.settings.path(&name)).await
    })?;
    let length = object.meta.size;
    let file_size = download::packed_file_size(client, source, length, &object.attributes)?.unwrap_or(length);

    let encoded = read_metadata(client, source, object.attributes)?;
    put_side_objects(client, key, &encoded, control)?;

    // S3 copies ranges only from objects of more than 5 MB, so a small object is downloaded and uploaded
    // again.
    if length <= MAX_BUFFERED_BYTES as u64 {
        let _memory = control.reserve(length as usize)?;
        let content = read_verified(client, source, file_size, control)?.into();
        return client.put_object(Retry::Transfer(control), &key.to_string(), &content, &encoded.headers);
    }

    let ranges = parts::of_file(length)?;
    let upload = Upload::begin(client, key, &encoded.headers, Parts::CopiedInServer, control)?;
    let parts = parts::in_parallel(&ranges, control, |index, part| upload.copy_part(index, source, part))?;

    // The parts are known to be right if the ETag that is computed from their MD5s equals the ETag of the
    // source. Otherwise verify the source first, because no retry can succeed if the source is damaged.
    let receipt = Receipt::expected_for_copy(&object.meta.e_tag.unwrap_or_default(), &parts);
    if receipt.is_none() {
        verify_source(client, source, || Download::new(file_size, None, control).read_object(client, &name))?;
    }
    upload.complete(&parts, &Intended { length, file_size, checksum: source.checksum, receipt })
}

/// Returns the metadata for a duplicate of `source`. This reads its side objects, which hold the values that
/// are too long for `headers`.
fn read_metadata(client: &Client, source: Key, headers: object_store::Attributes) -> Result<Encoded> {
    let mut encoded = Encoded { headers, side_objects: Vec::new() };
    if let Some(class) = &client.settings.storage_class {
        encoded.headers.insert(Attribute::StorageClass, class.clone().into());
    }
    for field in metadata::side_fields(&encoded.headers) {
        encoded.side_objects.extend(client.content(&source.side_object(field))?.map(|value| (field, value)));
    }
    Ok(encoded)
}

fn read_verified(client: &Client, source: Key, file_size: u64, control: &Control) -> Result<Bytes> {
    let name = source.to_string();
    let mut content = Bytes::new();
    verify_source(client, source, || {
        content.clear();
        content = client.call_with_retries(Retry::Transfer(control), "read", &name, async |session| {
            Ok(session.store.get(&client.settings.path(&name)).await?.bytes().await?)
        })?;
        Download::new(file_size, None, control).read_memory(&content)
    })?;
    Ok(content)
}

/// Checks that `read` returns the checksum of `source`. After a mismatch, this calls `read` once more,
/// because the data may have been damaged only during the download.
fn verify_source(client: &Client, source: Key, mut read: impl FnMut() -> Result<Checksum>) -> Result<()> {
    for _ in 0..2 {
        match read() {
            Ok(checksum) if checksum == source.checksum => return Ok(()),
            Ok(_) | Err(Error::Damaged(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let location = client.settings.location(&source.to_string());
    Err(Error::Damaged(format!("the copy {location} is damaged: its checksum is wrong")))
}

fn describe(client: &Client, new: &NewCopy<'_>, source: &Source<'_>, checksum: Checksum) -> (Key, Encoded) {
    let storage_class = client.settings.storage_class.as_deref();
    let encoded = metadata::encode(new.fid, new.metadata, &source.packing, checksum, storage_class);
    (Key::new(new.fid, new.generation, checksum), encoded)
}

fn put_side_objects(client: &Client, key: Key, encoded: &Encoded, control: &Control) -> Result<()> {
    for (field, value) in &encoded.side_objects {
        client.put(Retry::Transfer(control), &key.side_object(field), value)?;
    }
    Ok(())
}

/// Adds a part to `whole`, and returns the digests for the server and the checksum for [`reread`].
fn digest(
    source: &Source<'_>,
    part: Range<u64>,
    whole: &RangeHasher,
    control: &Control,
) -> Result<(Digests, Checksum)> {
    let mut digester = Digester::new();
    let hasher = RangeHasher::new(part.end);
    let own_file = transfer::reopen(source.file);
    let file = own_file.as_ref().unwrap_or(source.file);
    for range in chunks(part) {
        control.check()?;
        let chunk = source.read_and_hash(file, range.clone(), whole)?;
        digester.add(&chunk);
        hasher.add(range.start, &chunk);
    }
    Ok((digester.finish(), hasher.finish()))
}

/// Yields the chunks of a part, but an error instead of the last one if the part has changed since
/// [`digest`].
fn reread(
    source: &Source<'_>,
    part: Range<u64>,
    expected: Checksum,
    control: &Control,
) -> impl Iterator<Item = Result<Bytes>> {
    let hasher = RangeHasher::new(part.end);
    let own_file = transfer::reopen(source.file);
    chunks(part.clone()).map(move |range| {
        let chunk = source.read(own_file.as_ref().unwrap_or(source.file), range.clone())?;
        hasher.add(range.start, &chunk);
        if range.end == part.end && hasher.finish() != expected {
            return Err(Error::Changed);
        }
        control.advance(chunk.len() as u64).map(|()| chunk)
    })
}

fn chunks(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    parts::split(range, CHUNK_BYTES as u64)
}

/// A Lustre file, seen as the bytes of its object.
struct Source<'a> {
    file: &'a File,
    packing: Packing,
}

impl<'a> Source<'a> {
    fn new(new: &NewCopy<'a>) -> Result<Self> {
        let size = new.metadata.attributes.size;
        let packing = if size > MIN_SAVED_BYTES {
            Packing::choose(size, new.generation, transfer::data_ranges(new.file, size)?)
        } else {
            Packing::plain(size)
        };
        Ok(Self { file: new.file, packing })
    }

    /// Returns a range of the object. `file` is any descriptor of the Lustre file.
    fn read(&self, file: &File, range: Range<u64>) -> Result<Bytes> {
        let mut chunk = vec![0; (range.end - range.start) as usize];
        let header = self.packing.header_in(&range);
        chunk[..header.len()].copy_from_slice(header);

        for (offset, piece) in self.packing.pieces(range) {
            file.read_exact_at(&mut chunk[piece], offset).map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => Error::Changed,
                _ => Error::lustre("read the file", error),
            })?;
        }
        Ok(chunk.into())
    }

    /// Like [`Self::read`], and adds the data to the checksum of the file.
    fn read_and_hash(&self, file: &File, range: Range<u64>, hasher: &RangeHasher) -> Result<Bytes> {
        let chunk = self.read(file, range.clone())?;
        for (offset, piece) in self.packing.pieces(range) {
            hasher.add(offset, &chunk[piece]);
        }
        Ok(chunk)
    }
}
