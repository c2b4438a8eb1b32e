//! The names of ZFS pools, and the reasons why a pool is not safe to share.

use crate::ids::HostId;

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
pub fn is_name_byte(byte: u8) -> bool {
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

/// The reason why a pool could be imported on two hosts at the same time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtectionError {
    #[error("ZFS is not loaded on {0}; run `modprobe zfs` there")]
    ZfsNotLoaded(HostId),
    #[error("{0} has no hostid; run `zgenhostid` there")]
    NoHostid(HostId),
    #[error(
        "{first} and {second} have the same hostid {hostid:08x}; run `zgenhostid -f` on one of them while it \
         has no pool imported"
    )]
    SameHostid { first: HostId, second: HostId, hostid: u32 },
    #[error(
        "pool {pool} is not protected against a double import; run `zpool set multihost=on {pool}` on {host}"
    )]
    MultihostOff { pool: String, host: HostId },
    #[error("{host} would import pool {pool} when it boots; run `zpool set cachefile=none {pool}` there")]
    ImportedAtBoot { pool: String, host: HostId },
}
