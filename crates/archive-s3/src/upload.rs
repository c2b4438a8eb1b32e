//! Creates the object of a copy, from a Lustre file or from another object.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use coordinatool_archive::{Checksum, Control, Error, NewCopy, RangeHasher, Result};
use hyper::body::Bytes;
use object_store::{Attribute, ObjectStore, PutPayload};
use ring::digest::{Context, Digest, SHA256};

use crate::client::{Client, Retry};
use crate::keys::Key;
use crate::metadata::{self, Encoded};
use crate::multipart::Upload;
use crate::parts::{self, CHUNK_BYTES};

/// Files up to this size are read once, into memory, and need a single request.
const MAX_BUFFERED_BYTES: usize = 8 << 20;

pub fn store(client: &Client, new: &NewCopy<'_>, control: &Control) -> Result<Key> {
    if new.metadata.attributes.size <= MAX_BUFFERED_BYTES.min(control.memory_bytes() / 4) as u64 {
        store_buffered(client, new, control)
    } else {
        store_in_parts(client, new, control)
    }
}

fn store_buffered(client: &Client, new: &NewCopy<'_>, control: &Control) -> Result<Key> {
    let size = new.metadata.attributes.size;
    let _memory = control.reserve(size as usize)?;
    let hasher = RangeHasher::new(size);
    let chunks = chunks(0..size).map(|range| {
        let chunk = read(new.file, &range)?;
        hasher.add(range.start, &chunk);
        control.advance(chunk.len() as u64).map(|()| chunk)
    });
    let payload = chunks.collect::<Result<PutPayload>>()?;
    let (key, encoded) = describe(client, new, hasher.finish());
    (new.approve)(key.checksum)?;
    put_side_objects(client, key, &encoded, control)?;
    put(client, key, &payload, &encoded, control)?;
    Ok(key)
}

/// Reads the file twice, because S3 requires the metadata and each part's digest before the data.
fn store_in_parts(client: &Client, new: &NewCopy<'_>, control: &Control) -> Result<Key> {
    let size = new.metadata.attributes.size;
    let ranges = parts::of_file(size)?;
    let hasher = RangeHasher::new(size);
    let digests = parts::in_parallel(&ranges, control, |_, part| digest(new.file, part, &hasher, control))?;
    let (key, encoded) = describe(client, new, hasher.finish());
    let upload = Upload::begin(client, key, &encoded.headers, control)?;
    let parts = parts::in_parallel(&ranges, control, |index, part| {
        let (sha256, checksum) = &digests[index];
        let chunks = || reread(new.file, part.clone(), *checksum, control);
        upload.send_part(index, part.end - part.start, sha256.as_ref(), chunks)
    })?;
    (new.approve)(key.checksum)?;
    put_side_objects(client, key, &encoded, control)?;
    upload.complete(&parts)?;
    Ok(key)
}

/// Copies an object with its metadata. The data of a large one stays within the server.
pub fn duplicate(client: &Client, source: Key, key: Key, control: &Control) -> Result<()> {
    let object = client.head(&source.to_string())?;
    let mut encoded = Encoded { headers: object.headers.clone(), side_objects: Vec::new() };
    if let Some(class) = &client.settings.storage_class {
        encoded.headers.insert(Attribute::StorageClass, class.clone().into());
    }
    for field in metadata::side_fields(&object.headers) {
        encoded.side_objects.extend(client.content(&source.side_object(field))?.map(|value| (field, value)));
    }
    put_side_objects(client, key, &encoded, control)?;
    // S3 copies ranges only from objects of more than 5 MB.
    if object.size <= MAX_BUFFERED_BYTES as u64 {
        let _memory = control.reserve(object.size as usize)?;
        let name = source.to_string();
        let content = client.call(Retry::Transfer(control), "read", &name, async |session| {
            Ok(session
                .store
                .get_opts(&client.settings.path(&name), Default::default())
                .await?
                .bytes()
                .await?)
        })?;
        if Checksum::of(&content) != source.checksum {
            let location = client.settings.location(&name);
            return Err(Error::Damaged(format!("the copy {location} is damaged: its checksum is wrong")));
        }
        return put(client, key, &content.into(), &encoded, control);
    }
    let ranges = parts::of_file(object.size)?;
    let upload = Upload::begin(client, key, &encoded.headers, control)?;
    let parts = parts::in_parallel(&ranges, control, |index, part| upload.copy_part(index, source, part))?;
    upload.complete(&parts)
}

fn describe(client: &Client, new: &NewCopy<'_>, checksum: Checksum) -> (Key, Encoded) {
    let encoded = metadata::encode(new.metadata, checksum, client.settings.storage_class.as_deref());
    (Key::new(new.fid, new.generation, checksum), encoded)
}

fn put(client: &Client, key: Key, payload: &PutPayload, encoded: &Encoded, control: &Control) -> Result<()> {
    let path = client.settings.path(&key.to_string());
    client.publish(key, control, async |session| {
        session.store.put_opts(&path, payload.clone(), encoded.headers.clone().into()).await?;
        Ok(())
    })
}

fn put_side_objects(client: &Client, key: Key, encoded: &Encoded, control: &Control) -> Result<()> {
    for (field, value) in &encoded.side_objects {
        client.put(Retry::Transfer(control), &key.side_object(field), value)?;
    }
    Ok(())
}

/// Adds a part to `whole`, and returns the digest for the server and the checksum for [`reread`].
fn digest(
    file: &File,
    part: Range<u64>,
    whole: &RangeHasher,
    control: &Control,
) -> Result<(Digest, Checksum)> {
    let mut sha256 = Context::new(&SHA256);
    let hasher = RangeHasher::new(part.end);
    for range in chunks(part) {
        control.check()?;
        let chunk = read(file, &range)?;
        sha256.update(&chunk);
        hasher.add(range.start, &chunk);
        whole.add(range.start, &chunk);
    }
    Ok((sha256.finish(), hasher.finish()))
}

/// Yields the chunks of a part, but an error instead of the last one if the part has changed since [`digest`].
fn reread(
    file: &File,
    part: Range<u64>,
    expected: Checksum,
    control: &Control,
) -> impl Iterator<Item = Result<Bytes>> {
    let hasher = RangeHasher::new(part.end);
    chunks(part.clone()).map(move |range| {
        let chunk = read(file, &range)?;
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

fn read(file: &File, range: &Range<u64>) -> Result<Bytes> {
    let mut buffer = vec![0; (range.end - range.start) as usize];
    match file.read_exact_at(&mut buffer, range.start) {
        Ok(()) => Ok(buffer.into()),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(Error::Changed),
        Err(error) => Err(Error::lustre("read the file", error)),
    }
}
