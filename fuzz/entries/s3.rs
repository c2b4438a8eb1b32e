//! The URL of an S3 destination, credentials files, the keys in a bucket, the documents of a server, and the
//! header of a sparse file.

use coordinatool_archive::bucket::Key;
use coordinatool_archive_s3::settings::Settings;
use coordinatool_archive_s3::sparse::Packing;
use coordinatool_archive_s3::{credentials, xml};

pub fn text(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = Settings::parse(&text, "fs", &|_| None);
    let _ = (xml::element(data, "ETag"), xml::version_ids(data, "a"));
    if let Ok(keys) = credentials::parse_file(&text, "default") {
        assert!(
            keys.key_id.bytes().all(|byte| byte.is_ascii_graphic()),
            "the key id is not valid in a header"
        );
    }
    if let Some(packing) = Packing::parse(data) {
        for (offset, piece) in packing.pieces(0..packing.object_length()) {
            assert!(offset + piece.len() as u64 <= packing.file_size(), "a piece is outside the file");
        }
    }
    if let Some(key) = Key::parse(&text) {
        assert_eq!(key.to_string(), text);
    }
}
