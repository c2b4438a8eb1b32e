//! Converts action lists from the kernel pipe into requests.

use std::ops::Range;

use coordinatool_hsm_protocol::action::ActionItem;
use lustreapi_sys::hal::{ActionList, HalError};

/// The place of `hal_count` in `struct hsm_action_list`.
const HAL_COUNT_BYTES: Range<usize> = 4..8;
const MAX_LOGGED_BYTES: usize = 256;

/// Returns the requests in a list. Invalid items are logged and skipped, and the valid ones are kept.
pub fn read(bytes: &[u8], fsname: &str) -> Vec<ActionItem> {
    let error = match ActionList::parse(bytes) {
        Ok(list) => return requests_of(&list, fsname),
        Err(error) => error,
    };
    tracing::error!(
        "cannot parse an action list of {} bytes from the kernel: {error}; its first bytes are {}",
        bytes.len(),
        hex(bytes)
    );

    // The items after an invalid one cannot be located, but those before it can be kept.
    let Some(valid_start) = cut_before_invalid_item(bytes, &error) else { return Vec::new() };
    match ActionList::parse(&valid_start) {
        Ok(list) => requests_of(&list, fsname),
        Err(_) => Vec::new(),
    }
}

/// Returns a copy of the list in which `hal_count` counts only the items before the invalid item. Returns
/// `None` if the header is invalid.
fn cut_before_invalid_item(bytes: &[u8], error: &HalError) -> Option<Vec<u8>> {
    let valid_items = match *error {
        HalError::ShortItem { index, .. } | HalError::BadItemLength { index, .. } => index,
        HalError::ShortHeader(_) | HalError::BadVersion(_) => return None,
    };

    let mut list = bytes.to_vec();
    list.get_mut(HAL_COUNT_BYTES)?.copy_from_slice(&valid_items.to_ne_bytes());
    Some(list)
}

fn requests_of(list: &ActionList<'_>, fsname: &str) -> Vec<ActionItem> {
    if list.fsname != fsname.as_bytes() {
        tracing::error!(
            "Got unexpected fsname from lustre: expected {fsname} got {}. Accepting anyway.",
            list.fsname.escape_ascii()
        );
    }

    let mut items = Vec::with_capacity(list.items.len());
    for item in &list.items {
        match ActionItem::from_list(list, item) {
            Some(item) => items.push(item),
            None => tracing::error!(
                "skipping a request with unknown action {} for {} (cookie {:#x})",
                item.action,
                item.fid,
                item.cookie
            ),
        }
    }
    items
}

/// Formats the start of `bytes` as hexadecimal for the log.
fn hex(bytes: &[u8]) -> String {
    let mut text: String = bytes.iter().take(MAX_LOGGED_BYTES).map(|byte| format!("{byte:02x}")).collect();
    if bytes.len() > MAX_LOGGED_BYTES {
        text.push_str("..");
    }
    text
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::Fid;
    use lustreapi_sys::abi::{HSMA_ARCHIVE, HSMA_RESTORE};
    use lustreapi_sys::hal::{Item, ItemLength, ListBuilder};

    use super::*;

    fn item(action: u32, oid: u32, data: &[u8]) -> Item<'_> {
        let fid = Fid::new(0x2_0000_0401, oid, 0);
        Item {
            action,
            fid,
            dfid: fid,
            extent_offset: 0,
            extent_length: u64::MAX,
            cookie: u64::from(oid),
            gid: 0,
            data,
        }
    }

    fn list(items: &[Item<'_>]) -> Vec<u8> {
        let mut builder = ListBuilder::new(b"testfs0", 2, 4, ItemLength::Exact);
        items.iter().for_each(|item| builder.push(item));
        builder.finish()
    }

    fn oids(bytes: &[u8]) -> Vec<u32> {
        read(bytes, "testfs0").iter().map(|item| item.fid.oid).collect()
    }

    #[test]
    fn items_carry_the_flags_and_archive_id_of_their_list() {
        // The C coordinatool drops a request with non-UTF-8 data (ENOMEM).
        let items = read(&list(&[item(HSMA_RESTORE, 7, b"\xff\xfe")]), "testfs0");
        assert_eq!((items[0].archive_id, items[0].flags), (2, 4));
        assert_eq!(&*items[0].data, b"\xff\xfe");
        assert_eq!(items[0].timestamp, 0);
    }

    /// The C server aborts on an unknown list version, and the C library loses the whole list if one item is
    /// invalid.
    #[test]
    fn an_invalid_item_does_not_discard_valid_ones() {
        let good = list(&[item(HSMA_ARCHIVE, 1, b"tag=a"), item(99, 2, b""), item(HSMA_ARCHIVE, 3, b"")]);
        assert_eq!(oids(&good), [1, 3]);
        // Truncate the last item, then corrupt its length.
        assert_eq!(oids(&good[..good.len() - 1]), [1]);
        let mut corrupt = good.clone();
        let third = good.len() - 72;
        corrupt[third..third + 4].copy_from_slice(&7u32.to_ne_bytes());
        assert_eq!(oids(&corrupt), [1]);
        let mut version = good.clone();
        version[0] = 9;
        assert_eq!(oids(&version), [0; 0]);
        assert_eq!(oids(b""), [0; 0]);
        assert_eq!(read(&good, "other").len(), 2);
    }
}
