//! Fuzzes the agent's parsers for the output of the kernel, `blkid`, `dumpe2fs`, `zpool`, `zfs` and storage plugins.

use coordinatool_ha_agent::mounts::Mount;
use coordinatool_ha_agent::task::{plugin, signature};
use coordinatool_ha_model::file_system::device::DeviceName;
use coordinatool_ha_model::file_system::format::{Condition, Format, examine};
use coordinatool_ha_model::file_system::zfs::{dataset, imports};
use coordinatool_ha_model::multi_mount::{DiskUsage, ldiskfs, zfs};

/// Checks that every parsed MGS node is a NID, that a device with a type is never treated as blank, and that
/// plans contain no control characters.
pub fn answers(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    for target in text.lines().filter_map(Mount::parse).filter_map(|mount| mount.target()) {
        assert!(target.mgs_nodes.iter().flat_map(|node| node.split(',')).all(|nid| nid.contains('@')));
    }
    assert!(signature::parse(&format!("{text}\nTYPE=ext4")).is_some());
    assert!(plugin::parse_plan(&text).iter().flatten().all(|sentence| !sentence.contains(char::is_control)));
    disk_users(&text);
    pools_and_datasets(&text);
}

/// Checks that every disk of a pool is a path, and that a dataset without our property is never touched.
fn pools_and_datasets(text: &str) {
    let _ = imports::parse_pools(text);
    assert!(imports::parse_disks(text, &["tank".to_owned()]).iter().all(|(_, path)| path.starts_with('/')));

    let wanted = Format {
        device: DeviceName::of_dataset("tank/ost0").unwrap(),
        label: "fs-OST0000".to_owned(),
        arguments: vec!["--ost".to_owned()],
        mountpoint: "/mnt".to_owned(),
        mount_options: Vec::new(),
    };
    let properties = dataset::parse_properties(text);
    let (content, intent) = dataset::inspect(&wanted, &properties, None);
    let condition = examine(&wanted, &content, intent.as_ref());
    assert!(condition != Condition::Blank);
    assert!(properties.contains_key(dataset::PROPERTY) || matches!(condition, Condition::Refused(_)));
}

/// Checks that an unchanged MMP block never shows a mount, and that the name of a disk's user is printable.
fn disk_users(text: &str) {
    let _ = (ldiskfs::protection(text), zfs::protection(text), zfs::hostid(text));

    let block = ldiskfs::MmpBlock::parse(text);
    let of_device = block.as_ref().and_then(|block| ldiskfs::other_user(Some(block), block, "oss1"));
    assert!(of_device.as_ref().is_none_or(|user| user.usage != DiskUsage::Active));

    for host in of_device.into_iter().chain(zfs::other_user(text)).filter_map(|user| user.host) {
        assert!(!host.is_empty() && !host.contains(char::is_control));
    }
}
