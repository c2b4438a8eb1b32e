//! The properties of a file as `x-amz-meta-*` headers.

use std::os::unix::ffi::OsStrExt;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine};
use coordinatool_archive::{Attributes, Checksum, CopyInfo, DataVersion, Fid, Metadata, Readiness, Version};
use object_store::{Attribute, Attributes as Headers};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::sparse::Packing;
use coordinatool_archive::bucket::Key;

pub(crate) const LAYOUT: &str = "layout";
pub(crate) const PATH: &str = "path";
/// The field with the size of a sparse file whose object omits the holes.
const SPARSE_SIZE: &str = "sparse-size";
/// The field that marks the object of a file's first archive request. Older objects with the same FID belong
/// to another file.
const FIRST_ARCHIVE: &str = "first";
const DATA_VERSION: &str = "data-version";
/// S3 allows 2 KB of metadata. Two fields of this length leave 400 bytes for the others.
const MAX_FIELD_BYTES: usize = 800;
/// The header value of a field whose real value is in a side object. No encoded path or layout can equal this
/// value.
const IN_SIDE_OBJECT: &str = "@";
const PATH_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'_').remove(b'-');

pub(crate) struct Encoded {
    pub headers: Headers,
    /// The names and unencoded values of the fields that are too long for a header.
    pub side_objects: Vec<(&'static str, Vec<u8>)>,
}

/// Returns the headers of a new object. A path or a layout that is too long for a header is returned in
/// `side_objects`, which the caller must upload. The file's extended attributes are not included.
pub(crate) fn encode(
    fid: Fid,
    metadata: &Metadata,
    packing: &Packing,
    checksum: Checksum,
    storage_class: Option<&str>,
) -> Encoded {
    let Attributes { size, mode, uid, gid, atime, mtime } = metadata.attributes;
    let mut fields = vec![
        ("checksum", checksum.to_string()),
        // The field `size` is the length of the object, which is less than the size of the file if holes are
        // omitted. Older movers cannot unpack such an object. If the field held the file's size, they could
        // conclude that another tool had rewritten the copy, and would not verify the checksum.
        ("size", packing.object_length().to_string()),
        ("mode", format!("{mode:o}")),
        ("uid", uid.to_string()),
        ("gid", gid.to_string()),
        ("atime", atime.to_string()),
        ("mtime", mtime.to_string()),
    ];
    fields.extend(metadata.data_version_for(checksum).map(|version| (DATA_VERSION, version.encode(fid))));
    if packing.is_packed() {
        fields.push((SPARSE_SIZE, size.to_string()));
    }
    // If the file was never archived, older objects with this FID belong to another file. The field
    // `FIRST_ARCHIVE` prevents movers from moving those objects to the trash.
    if metadata.is_first_archive() {
        fields.push((FIRST_ARCHIVE, "1".to_owned()));
    }

    // S3 limits the size of the headers. A value that is too long is stored in a separate object, and its
    // header gets the value `IN_SIDE_OBJECT`.
    let path = metadata.path.as_ref().map(|path| path.as_os_str().as_bytes());
    let path = path.map(|bytes| (PATH, bytes, percent_encode(bytes, PATH_ESCAPES).to_string()));
    let layout = metadata.layout.as_deref().map(|bytes| (LAYOUT, bytes, BASE64_STANDARD.encode(bytes)));
    let mut side_objects = Vec::new();
    for (name, raw_value, header_value) in path.into_iter().chain(layout) {
        if header_value.len() <= MAX_FIELD_BYTES {
            fields.push((name, header_value));
        } else {
            fields.push((name, IN_SIDE_OBJECT.to_owned()));
            side_objects.push((name, raw_value.to_vec()));
        }
    }

    let headers = fields
        .into_iter()
        .map(|(name, value)| (Attribute::Metadata(name.into()), value))
        .chain(storage_class.map(|class| (Attribute::StorageClass, class.to_owned())))
        .collect();
    Encoded { headers, side_objects }
}

/// Describes the copy in an object of `size` bytes. The checksum and the generation are part of the key, so
/// the copy can be verified even if the object has lost its headers. Without headers, the copy is described
/// as a file that only root can access.
pub(crate) fn decode(key: Key, location: String, size: u64, headers: &Headers) -> CopyInfo {
    let mode = field(headers, "mode").and_then(|text| u32::from_str_radix(text, 8).ok());
    let attributes = Attributes {
        size,
        mode: mode.unwrap_or(libc::S_IFREG | 0o600),
        uid: number(headers, "uid").unwrap_or(0),
        gid: number(headers, "gid").unwrap_or(0),
        atime: number(headers, "atime").unwrap_or(0),
        mtime: number(headers, "mtime").unwrap_or(0),
    };

    // The size in the header is the length at the upload. It differs from `size` if the object is damaged.
    let version = Version {
        generation: key.generation,
        size: number(headers, "size").unwrap_or(size),
        checksum: key.checksum,
        mtime: attributes.mtime,
    };

    CopyInfo {
        fid: key.fid,
        location,
        attributes,
        version: Some(version),
        data_version: field(headers, DATA_VERSION).and_then(|text| DataVersion::decode(key.fid, text)),
        // The next three fields help to detect the copies of other copytools. Those tools write only to
        // directories, so the fields do not apply to S3.
        mtime_was_reset: false,
        has_mover_mtime_mark: false,
        copied_reference: None,
        readiness: Readiness::Online,
    }
}

/// How an object holds its file.
pub(crate) enum Form {
    Plain,
    Packed {
        file_size: u64,
    },
    /// The object has lost its metadata.
    Unknown,
}

/// An object of the wrong `length` counts as plain, so that [`decode`] shows the damage.
pub(crate) fn form(length: u64, headers: &Headers) -> Form {
    match (number::<u64>(headers, "size"), number(headers, SPARSE_SIZE)) {
        (None, _) => Form::Unknown,
        (Some(recorded), Some(file_size)) if recorded == length => Form::Packed { file_size },
        (Some(_), _) => Form::Plain,
    }
}

pub(crate) fn uploaded_length(headers: &Headers) -> Option<u64> {
    number(headers, "size")
}

pub(crate) fn is_first_archive(headers: &Headers) -> bool {
    field(headers, FIRST_ARCHIVE).is_some()
}

pub(crate) fn inline_layout(headers: &Headers) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(field(headers, LAYOUT)?).ok()
}

pub(crate) fn inline_path(headers: &Headers) -> Option<Vec<u8>> {
    Some(percent_decode_str(field(headers, PATH)?).collect())
}

/// Returns the names of the fields that are stored in side objects.
pub(crate) fn side_fields(headers: &Headers) -> impl Iterator<Item = &'static str> {
    [PATH, LAYOUT].into_iter().filter(|name| field(headers, name) == Some(IN_SIDE_OBJECT))
}

fn field<'a>(headers: &'a Headers, name: &'static str) -> Option<&'a str> {
    headers.get(&Attribute::Metadata(name.into())).map(AsRef::as_ref)
}

fn number<T: FromStr>(headers: &Headers, name: &'static str) -> Option<T> {
    field(headers, name)?.parse().ok()
}
