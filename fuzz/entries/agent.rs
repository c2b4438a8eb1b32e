//! What the kernel, `blkid` and storage plugins tell an agent.

use coordinatool_ha_agent::mounts::Mount;
use coordinatool_ha_agent::task::{plugin, signature};

/// Each host of an MGS has a NID, whatever has a type is not blank, and no plan steers a terminal.
pub fn answers(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    for target in text.lines().filter_map(Mount::parse).filter_map(|mount| mount.target()) {
        assert!(target.mgs_nodes.iter().flat_map(|node| node.split(',')).all(|nid| nid.contains('@')));
    }
    assert!(signature::parse(&format!("{text}\nTYPE=ext4")).is_some());
    assert!(plugin::parse_plan(&text).iter().flatten().all(|sentence| !sentence.contains(char::is_control)));
}
