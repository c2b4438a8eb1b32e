//! Reads the XML documents of S3. Pure: no I/O.

use roxmltree::{Document, Node};

/// The parser recurses into nested elements, so a document with many tags could overflow the stack.
const MAX_TAGS: usize = 100;
/// A listing of this many versions stays below `MAX_TAGS`.
pub const VERSIONS_PER_PAGE: usize = 2;

/// Returns the text of a child of the document's root.
pub fn element(body: &[u8], name: &str) -> Option<String> {
    child_text(parse(body)?.root_element(), name).map(str::to_owned)
}

pub(crate) fn root_name(body: &[u8]) -> Option<String> {
    Some(parse(body)?.root_element().tag_name().name().to_owned())
}

/// Returns the ids of the versions and delete markers of `key` in a response to ListObjectVersions, the
/// newest first. Returns `None` for any other document.
pub fn version_ids(body: &[u8], key: &str) -> Option<Vec<String>> {
    let document = parse(body)?;
    let root = document.root_element();
    if root.tag_name().name() != "ListVersionsResult" {
        return None;
    }

    // The listing also has the keys that only start with `key`.
    let entries = root.children().filter(|entry| child_text(*entry, "Key") == Some(key));
    let ids = entries.filter_map(|entry| child_text(entry, "VersionId"));
    Some(ids.map(str::to_owned).collect())
}

pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

fn parse(body: &[u8]) -> Option<Document<'_>> {
    let text = std::str::from_utf8(body).ok()?;
    if text.matches('<').count() > MAX_TAGS {
        return None;
    }
    // A server sends spaces while it completes an upload, also before the XML declaration.
    Document::parse(text.trim_start()).ok()
}

/// Parses a document that may have any number of tags, but fewer than `MAX_TAGS` levels.
pub(crate) fn parse_flat(body: &[u8]) -> Option<Document<'_>> {
    let text = std::str::from_utf8(body).ok()?;

    // This count errs only towards more levels. A comment could hide end tags from it, and an attribute could
    // make a tag look empty.
    let mut depth = 0usize;
    for tag in text.split('<').skip(1) {
        let inside = tag.split('>').next().unwrap_or(tag);
        if inside.starts_with('/') {
            depth = depth.saturating_sub(1);
        } else if !inside.ends_with('/') || inside.contains('=') {
            depth += 1;
        }
        let is_declaration = inside.starts_with("?xml") && inside.ends_with('?');
        if depth >= MAX_TAGS || inside.starts_with('!') || (inside.starts_with('?') && !is_declaration) {
            return None;
        }
    }
    Document::parse(text.trim_start()).ok()
}

fn child_text<'a>(parent: Node<'a, '_>, name: &str) -> Option<&'a str> {
    parent.children().find(|child| child.tag_name().name() == name)?.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_versions_of_the_exact_key_are_returned() {
        let listing = b"<ListVersionsResult><Prefix>a</Prefix>\
            <DeleteMarker><Key>a</Key><VersionId>2</VersionId></DeleteMarker>\
            <Version><Key>a</Key><VersionId>null</VersionId></Version>\
            <Version><Key>a.path</Key><VersionId>3</VersionId></Version></ListVersionsResult>";
        assert_eq!(version_ids(listing, "a").unwrap(), ["2", "null"]);
        assert_eq!(version_ids(b"<html/>", "a"), None);
    }
}
