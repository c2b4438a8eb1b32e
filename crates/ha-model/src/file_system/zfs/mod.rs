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

use coordinatool_ha_api::file_system::zfs::pool_of;

use crate::config::{Config, Resource};
use crate::file_system::Target;
use crate::storage;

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
