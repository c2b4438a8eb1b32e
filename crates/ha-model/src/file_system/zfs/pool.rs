//! A pool as it is configured, and the arguments that create it.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use coordinatool_ha_api::file_system::zfs::is_name_byte;
use coordinatool_ha_api::ids::HostId;
use serde::{Deserialize, Serialize};

use super::checksum;
use crate::file_system::device::DeviceName;

/// An entry of `zpools`. Its resource and its group have the pool's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zpool {
    pub name: String,
    /// The hosts that may import the pool, starting with its home host.
    pub hosts: Vec<HostId>,
    /// Empty for a pool that exists already.
    pub vdevs: Vec<Vdev>,
    /// For `zpool create -o`.
    pub properties: BTreeMap<String, String>,
}

/// A group of disks in a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vdev {
    pub class: VdevClass,
    pub redundancy: Redundancy,
    pub disks: Vec<DeviceName>,
}

/// What a pool uses a vdev for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VdevClass {
    Data,
    Special,
    Dedup,
    Log,
    Cache,
    Spare,
}

impl VdevClass {
    pub const ALL: [Self; 6] = [Self::Data, Self::Special, Self::Dedup, Self::Log, Self::Cache, Self::Spare];

    /// Returns the name in the configuration. Except for `data`, it is also the keyword of `zpool create`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Special => "special",
            Self::Dedup => "dedup",
            Self::Log => "log",
            Self::Cache => "cache",
            Self::Spare => "spare",
        }
    }
}

/// How the disks of a vdev protect each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Redundancy {
    /// Each disk is a vdev of its own.
    Stripe,
    Mirror,
    /// RAID-Z or dRAID, with its name for `zpool create`, such as `raidz2` or `draid2:8d:1s`.
    Parity {
        name: String,
        parity: usize,
    },
}

impl Redundancy {
    /// Returns the smallest number of disks that ZFS accepts (`is_grouping` in `cmd/zpool/zpool_vdev.c`).
    pub fn min_disks(&self) -> usize {
        match self {
            Self::Stripe => 1,
            Self::Mirror => 2,
            Self::Parity { parity, .. } => parity + 1,
        }
    }
}

/// A text is not a [`Redundancy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("use stripe, mirror, raidz1 to raidz3, or a dRAID type such as draid2:8d:1s")]
pub struct InvalidVdevType;

impl FromStr for Redundancy {
    type Err = InvalidVdevType;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.split(':');
        let kind = parts.next().unwrap_or_default();
        let parity = match kind {
            "stripe" if kind == text => return Ok(Self::Stripe),
            "mirror" if kind == text => return Ok(Self::Mirror),
            "raidz" | "raidz1" | "draid" | "draid1" => 1,
            "raidz2" | "draid2" => 2,
            "raidz3" | "draid3" => 3,
            _ => return Err(InvalidVdevType),
        };

        for option in parts {
            let count = option.strip_suffix(['d', 'c', 's']).ok_or(InvalidVdevType)?;
            let is_number = !count.is_empty() && count.bytes().all(|byte| byte.is_ascii_digit());
            if !kind.starts_with("draid") || !is_number {
                return Err(InvalidVdevType);
            }
        }
        Ok(Self::Parity { name: text.to_owned(), parity })
    }
}

impl fmt::Display for Redundancy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stripe => "stripe",
            Self::Mirror => "mirror",
            Self::Parity { name, .. } => name,
        })
    }
}

/// The rule that the name of a pool violates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPoolName {
    #[error("a pool's name begins with a letter, and has only letters, digits and _-.:")]
    Characters,
    #[error("ZFS reserves the name log, and names that begin with mirror, raidz, draid or spare")]
    Reserved,
}

/// Checks the name of a pool (`zpool_name_valid` in OpenZFS's `lib/libzfs/libzfs_pool.c`).
///
/// # Errors
/// Returns the rule that the name violates.
pub fn check_name(name: &str) -> Result<(), InvalidPoolName> {
    if !name.starts_with(|first: char| first.is_ascii_alphabetic()) || !name.bytes().all(is_name_byte) {
        return Err(InvalidPoolName::Characters);
    }
    if name == "log" || ["mirror", "raidz", "draid", "spare"].iter().any(|word| name.starts_with(word)) {
        return Err(InvalidPoolName::Reserved);
    }
    Ok(())
}

/// The specification of a pool to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPool {
    pub name: String,
    /// All member disks, starting with those for data.
    pub disks: Vec<DeviceName>,
    /// The configured properties, the pool's name and its vdevs, as arguments for `zpool create`.
    pub layout: Vec<String>,
}

impl NewPool {
    /// Works out the arguments of `zpool create` for a configured pool. Returns `None` for a pool without
    /// vdevs, which exists already.
    pub fn of(pool: &Zpool) -> Option<Self> {
        if pool.vdevs.is_empty() {
            return None;
        }

        let mut layout = Vec::new();
        for (name, value) in &pool.properties {
            layout.extend(["-o".to_owned(), format!("{name}={value}")]);
        }
        layout.push(pool.name.clone());

        // In `zpool create`, a keyword such as `log` or `mirror` applies to all disks up to the next keyword.
        // The data class has no keyword, so the data vdevs must come first. Single disks have no keyword
        // either, so they must come first in their class, or they would become part of a mirror.
        let mut vdevs: Vec<&Vdev> = pool.vdevs.iter().collect();
        vdevs.sort_by_key(|vdev| (vdev.class, vdev.redundancy != Redundancy::Stripe));

        let mut current_class = VdevClass::Data;
        let mut disks = Vec::new();
        for vdev in vdevs {
            if vdev.class != current_class {
                current_class = vdev.class;
                layout.push(current_class.name().to_owned());
            }
            if vdev.redundancy != Redundancy::Stripe {
                layout.push(vdev.redundancy.to_string());
            }
            layout.extend(vdev.disks.iter().map(|disk| disk.path.clone()));
            disks.extend(vdev.disks.iter().cloned());
        }
        Some(Self { name: pool.name.clone(), disks, layout })
    }

    /// Returns the pool's `comment`. ZFS stores it in the transaction that creates the pool (`spa_create` in
    /// `module/zfs/spa.c`), so it identifies a pool whose creation was not recorded.
    pub fn comment(&self) -> String {
        format!("coordinatool-{}", checksum(&self.layout))
    }

    /// Returns the arguments for `zpool create`.
    ///
    /// They never include `-f`, so that ZFS also checks each disk. With `cachefile=none`, a server does not
    /// import the pool when it boots. Without `mountpoint=none`, `zpool_do_create` rejects a pool if the directory
    /// `/POOL` is not empty, and does so after it has partitioned the disks.
    pub fn arguments(&self) -> Vec<String> {
        let comment = format!("comment={}", self.comment());
        let fixed = ["-o", "cachefile=none", "-o", "multihost=on", "-o", &comment, "-O", "canmount=off"];
        let fixed = fixed.iter().chain(&["-O", "mountpoint=none"]);
        fixed.map(ToString::to_string).chain(self.layout.iter().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_disks_never_join_the_vdev_before_them() {
        let vdev = |class, redundancy: &str, disks: &str| Vdev {
            class,
            redundancy: redundancy.parse().unwrap(),
            disks: disks.chars().map(|it| DeviceName { serial: it.into(), path: format!("/{it}") }).collect(),
        };
        let vdevs = vec![
            vdev(VdevClass::Spare, "stripe", "s"),
            vdev(VdevClass::Log, "mirror", "lm"),
            vdev(VdevClass::Data, "raidz2", "abc"),
            vdev(VdevClass::Log, "stripe", "n"),
            vdev(VdevClass::Data, "stripe", "d"),
        ];
        let properties = [("ashift".to_owned(), "12".to_owned())].into();
        let pool =
            NewPool::of(&Zpool { name: "tank".to_owned(), hosts: Vec::new(), vdevs, properties }).unwrap();

        assert_eq!(
            pool.layout.join(" "),
            "-o ashift=12 tank /d raidz2 /a /b /c log /n mirror /l /m spare /s"
        );
        assert_eq!(pool.disks.iter().map(|disk| disk.serial.as_str()).collect::<String>(), "dabcnlms");
        assert!(!pool.arguments().contains(&"-f".to_owned()));
    }

    #[test]
    fn only_vdev_types_are_accepted() {
        for (text, min_disks) in [("mirror", 2), ("raidz", 2), ("raidz3", 4), ("draid2:8d:1s", 3)] {
            assert_eq!(text.parse::<Redundancy>().map(|it| it.min_disks()), Ok(min_disks), "{text}");
        }
        for text in ["", "-f", "raidz4", "raidz2:8d", "mirror:2", "draid2:d", "draid2:8d /dev/sda", "log"] {
            assert!(text.parse::<Redundancy>().is_err(), "{text}");
        }
    }
}
