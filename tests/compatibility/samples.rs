//! Reads the samples in `tests/data/formats`.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use coordinatool_hsm_store::Store;

pub fn sample(name: &str) -> PathBuf {
    harness::repository().join("tests/data/formats").join(name)
}

pub fn text(name: &str) -> String {
    fs::read_to_string(sample(name)).unwrap()
}

/// Lists the store's requests and notes in order, in a fixed text format that does not depend on `Debug`
/// output.
pub fn listing(store: &mut dyn Store) -> String {
    let mut out = String::new();
    let recovery = store.recover(&mut |item, mover| {
        out += &format!(
            "{} {} {:#x} {} archive={} flags={:#x} gid={} extent={}+{} data={} extra={} mover={}\n",
            item.action.name(),
            item.fid,
            item.cookie,
            item.dfid,
            item.archive_id,
            item.flags,
            item.gid,
            item.extent_offset,
            item.extent_length,
            item.data.escape_ascii(),
            item.extra,
            mover.as_deref().unwrap_or("-")
        );
    });
    assert_eq!(recovery.unwrap().quarantined, Vec::<String>::new());
    let notes: BTreeMap<String, String> = store.take_notes().into_iter().collect();
    notes.iter().for_each(|(name, value)| out += &format!("note {name} = {value}\n"));
    out
}
