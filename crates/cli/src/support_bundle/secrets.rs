//! Removes secrets from free text, such as logs.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use coordinatool_ha_model::config::may_be_secret;
use serde_json::Value;

pub(super) const HIDDEN: &str = "(hidden)";

/// A word from a hidden configuration value is also hidden in free text, if the word has at least this
/// length. A shorter word would match too often. The lower limit `MIN_SECRET_BYTES` applies to the whole
/// value of a key whose name suggests a secret.
const MIN_WORD_BYTES: usize = 8;
const MIN_SECRET_BYTES: usize = 3;
/// A word of base64 or hexadecimal digits counts as a cryptographic key if it has at least this length. A
/// line of a PEM file has 64 characters.
const MIN_KEY_BYTES: usize = 40;

/// A line is cut off at the first word that contains one of these.
const MARKERS: [&str; 12] = [
    "password",
    "passwd",
    "passphrase",
    "pass=",
    "secret",
    "token",
    "key=",
    "private key",
    "bearer ",
    "authorization",
    "credential",
    "community",
];

/// The configuration values that the bundle hides, and the values that it shows.
#[derive(Debug, Default)]
pub(super) struct Secrets {
    withheld: BTreeSet<String>,
    /// The values that the filtered configuration shows, such as host names. They are not hidden in free
    /// text, even if they are also in `withheld`.
    shown: BTreeSet<String>,
    /// The files that the configuration names as holding a secret.
    pub files: BTreeSet<String>,
}

impl Secrets {
    pub(super) fn note_shown(&mut self, value: &str) {
        self.shown.insert(value.to_owned());
    }

    /// Records the value of the key `name`, and each of its parts that could be a secret by itself.
    pub(super) fn note_withheld(&mut self, name: &str, value: &str) {
        let is_named_secret = may_be_secret(name, "");
        let parts = value.split(|letter: char| letter.is_whitespace() || "=:@,&?\"'".contains(letter));
        for part in parts.chain(value.split_whitespace()).chain([value]) {
            let is_whole_secret = is_named_secret && part == value && part.len() >= MIN_SECRET_BYTES;
            let is_harmless = part.starts_with(['/', '-']) || part.parse::<SocketAddr>().is_ok();
            if is_whole_secret || (part.len() >= MIN_WORD_BYTES && !is_harmless) {
                self.withheld.insert(part.to_owned());
            }
        }
    }

    /// Records the content of a file with a password, a URL or S3 credentials.
    pub(super) fn note_file_content(&mut self, content: &str) {
        for line in content.lines().map(str::trim) {
            self.note_withheld("secret", line);
        }
    }

    pub(super) fn scrub(&self, text: &str) -> String {
        // A secret that contains another one must be replaced first.
        let mut secrets: Vec<&String> = self.withheld.difference(&self.shown).collect();
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));

        let mut text: String = text.split_inclusive('\n').map(scrub_line).collect();
        for secret in secrets {
            if text.contains(secret.as_str()) {
                text = text.replace(secret.as_str(), HIDDEN);
            }
        }
        text
    }

    pub(super) fn scrub_json(&self, value: &Value) -> Value {
        match value {
            Value::String(text) => self.scrub(text).into(),
            Value::Array(items) => items.iter().map(|item| self.scrub_json(item)).collect(),
            Value::Object(fields) => {
                fields.iter().map(|(name, field)| (name.clone(), self.scrub_json(field))).collect()
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
        }
    }
}

/// Removes what looks like a credential from a line, which may end with a newline.
fn scrub_line(line: &str) -> String {
    let lower = line.to_ascii_lowercase();
    let markers = MARKERS.iter().flat_map(|marker| lower.match_indices(marker));
    // Ignore a marker that is followed by `_file`, as in `password_file`. The name of that file is often the
    // most useful part of an error.
    let first_marker = markers
        .filter(|(at, marker)| !lower[at + marker.len()..].starts_with("_file"))
        .map(|(at, _)| at)
        .min();

    // Also remove the start of the word that contains the marker, because the marker can be part of the
    // secret.
    let kept = match first_marker {
        Some(at) => line[..at].trim_end_matches(|letter: char| !letter.is_whitespace()),
        None => line,
    };
    let mut scrubbed: String = kept.split_inclusive(char::is_whitespace).map(scrub_word).collect();
    if first_marker.is_some() {
        scrubbed += &format!("{HIDDEN}{}", if line.ends_with('\n') { "\n" } else { "" });
    }
    scrubbed
}

/// Hides `word` if it looks like a cryptographic key. In a URL, hides the user, the path and the query,
/// because they can hold credentials. `word` may end with white space.
fn scrub_word(word: &str) -> String {
    let (text, space) = word.split_at(word.trim_end().len());
    if let Some((scheme, rest)) = text.split_once("://") {
        let after_user = rest.rsplit_once('@').map_or(rest, |(_, after)| after);
        let host = after_user.split(['/', '?']).next().unwrap_or_default();
        let has_more = after_user.len() > host.len();
        return format!(
            "{scheme}://{host}{}{space}",
            if has_more { format!("/{HIDDEN}") } else { String::new() }
        );
    }

    let is_encoded = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
    if text.len() >= MIN_KEY_BYTES && !text.starts_with('/') && text.bytes().all(is_encoded) {
        return format!("{HIDDEN}{space}");
    }
    word.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_removed_from_logs_and_the_rest_stays() {
        let mut secrets = Secrets::default();
        secrets.note_withheld("passwd", "abc1");
        secrets.note_withheld("reconcile_command", "/bin/list --login=PLANTED1x mds1");
        secrets.note_withheld("outlet", "oss1.example");
        secrets.note_shown("oss1.example");

        for (line, expected) in [
            ("login abc1 failed\n", "login (hidden) failed\n"),
            ("/bin/list PLANTED1x mds1 oss1.example", "/bin/list (hidden) mds1 oss1.example"),
            ("a\nran --Password x -v\nb", "a\nran (hidden)\nb"),
            ("login mysecret1 failed", "login (hidden)"),
            ("redis_password_file: no such file", "redis_password_file: no such file"),
            ("postgresql://u:p@db failed", "postgresql://db failed"),
            ("POST https://chat/hooks/T0/x: 404", "POST https://chat/(hidden) 404"),
            ("MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg+/x\n", "(hidden)\n"),
        ] {
            assert_eq!(secrets.scrub(line), expected);
        }
    }
}
