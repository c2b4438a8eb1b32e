//! Fuzzes the agent's parsers for the output of the kernel, `blkid` and storage plugins.

use coordinatool_ha_agent::mounts::Mount;
use coordinatool_ha_agent::task::{plugin, signature};

/// Checks that every parsed MGS node is a NID, that a device with a type is never treated as blank, and that
/// plans contain no control characters.
pub fn answers(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    for target in text.lines().filter_map(Mount::parse).filter_map(|mount| mount.target()) {
        assert!(target.mgs_nodes.iter().flat_map(|node| node.split(',')).all(|nid| nid.contains('@')));
    }
    assert!(signature::parse(&format!("{text}\nTYPE=ext4")).is_some());
    assert!(plugin::parse_plan(&text).iter().flatten().all(|sentence| !sentence.contains(char::is_control)));
}
