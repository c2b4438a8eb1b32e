//! Targets on ZFS.
//!
//! A pool and its targets are created by separate jobs. The pool comes first ([`creation`]), and is then a
//! normal resource group. Each target is a dataset ([`dataset`]), which is formatted on the host that has
//! imported the pool. `mkfs.lustre` is never given a disk, because it would run `zpool create -f`
//! (`zfs_make_lustre` in `lustre/utils/libmount_utils_zfs.c`).

pub mod attribute;
pub mod creation;
pub mod dataset;
pub mod imports;
pub mod pool;

use crate::config::{Config, Resource};
use crate::file_system::Target;
use crate::storage;

/// Returns the pool of a dataset, or `None` if `device` is not the name of a dataset.
pub fn pool_of(device: &str) -> Option<&str> {
    let (pool, _) = device.split_once('/')?;
    let is_dataset = pool.starts_with(|first: char| first.is_ascii_alphabetic())
        && device.bytes().all(|byte| is_name_byte(byte) || byte == b'/')
        && device.split('/').all(|part| !["", ".", ".."].contains(&part));
    if is_dataset { Some(pool) } else { None }
}

/// See `valid_char` in OpenZFS's `module/zcommon/zfs_namecheck.c`. Spaces are not accepted here, because
/// Lustre's programs pass names to a shell.
fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_-.:".contains(&byte)
}

/// Returns the key by which jobs, steps and the stored state refer to a pool. The key is used where a device
/// would have its serial, so its format must not change.
pub fn pool_key(pool: &str) -> String {
    format!("pool {pool}")
}

/// The inverse of [`pool_key`].
pub fn pool_in_key(key: &str) -> Option<&str> {
    key.strip_prefix("pool ")
}

/// Returns a short checksum of a command line, for a ZFS property that records how something was created.
fn checksum(arguments: &[String]) -> String {
    format!("{:08x}", crc32fast::hash(arguments.join("\n").as_bytes()))
}

impl Target {
    /// Returns the name of the target's pool, if the target is on ZFS.
    pub fn zpool(&self) -> Option<&str> {
        pool_of(&self.device)
    }
}

impl Config {
    /// Returns the resource that imports the pool of a target, if the target depends on one.
    pub fn pool_resource(&self, target: &Target) -> Option<&Resource> {
        let pool = target.zpool()?;
        let mut resource = self.resources.get(&target.resource)?;
        loop {
            resource = self.resources.get(resource.parent.as_ref()?)?;
            if storage::pool(&resource.spec) == Some(pool) {
                return Some(resource);
            }
        }
    }

    /// Returns the name of the entry in `zpools` that a target belongs to. Unlike [`Self::zpool`], this does
    /// not parse the entry.
    pub fn zpool_name_of(&self, target: &Target) -> Option<&str> {
        let importer = &self.pool_resource(target)?.spec;
        let is_entry = importer.parameters.contains_key(attribute::ZPOOL_ATTRIBUTE);
        let name = importer.id.as_str();
        if is_entry && target.zpool() == Some(name) { Some(name) } else { None }
    }
}
