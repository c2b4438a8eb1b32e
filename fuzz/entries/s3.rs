//! The URL of an S3 destination, credentials files, and the keys in a bucket.

use coordinatool_archive_s3::credentials;
use coordinatool_archive_s3::keys::Key;
use coordinatool_archive_s3::settings::Settings;

pub fn text(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = Settings::parse(&text, "fs", &|_| None);
    if let Ok(keys) = credentials::parse_file(&text, "default") {
        assert!(
            keys.key_id.bytes().all(|byte| byte.is_ascii_graphic()),
            "the key id is not valid in a header"
        );
    }
    if let Some(key) = Key::parse(&text) {
        assert_eq!(key.to_string(), text);
    }
}
