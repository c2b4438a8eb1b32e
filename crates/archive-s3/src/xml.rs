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
