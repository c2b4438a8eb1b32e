//! Plays common Lustre incidents on the simulated site. Each one changes only the simulated servers, so the
//! web UI has to detect it through the observers, the manager and the daemon.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::job_files::{STORM_JOB, start_storm};
use super::journal::{self, ERROR, WARNING};
use super::lustre_files::{Fault, set_fault, write};
use super::site::Site;

/// The incidents refer to targets and servers that a site has only with this number of OSTs.
pub const SUPPORTED_OSTS: std::ops::RangeInclusive<usize> = 12..=66;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Incident {
    SlowOst,
    StalledOst,
    MetadataStorm,
    FullOst,
    ServerCrash,
    SilentObserver,
    FailingDisk,
    ArchiveFull,
}

impl Incident {
    pub fn start(self, site: &Site<'_>) {
        let directory = site.page.directory.path();
        let log =
            |server: &str, priority, line: &str| journal::kernel(&directory.join(server), priority, line);
        match self {
            Self::SlowOst => set_fault(directory, "scratch-OST0002", Some(Fault::Slow)),
            Self::StalledOst => {
                set_fault(directory, "scratch-OST0003", Some(Fault::Stalled));
                let line = "Lustre: ll_ost_io00_002: service thread pid 9121 was inactive for 40.312 \
                    seconds. The thread might be hung, or it might only be slow and will resume later.";
                log("oss12", WARNING, line);
            }
            Self::MetadataStorm => start_storm(directory, "testfs0-MDT0000"),
            Self::FullOst => set_fault(directory, "scratch-OST0009", Some(Fault::Full)),
            Self::ServerCrash => {
                // A crashed kernel closes no connections, so the manager notices only the missing heartbeats.
                log("mds2", ERROR, "watchdog: BUG: soft lockup - CPU#3 stuck for 23s! [mdt00_004:7312]");
                site.cluster.lock().pause_agent("mds2");
            }
            Self::SilentObserver => site.stop_observer("oss11"),
            Self::FailingDisk => {
                put_on_degraded_raid(&directory.join("oss12/sys/block"), "scratch-ost0005");
                set_fault(directory, "scratch-OST0005", Some(Fault::Slow));
                log("oss12", ERROR, "critical medium error, dev sdc, sector 81920 op 0x0:(READ) flags 0x0");
                log("oss12", ERROR, "md/raid:md0: Disk failure on sdc, disabling device.");
            }
            Self::ArchiveFull => site.fill_archive(),
        }
    }

    /// Returns texts that the dashboard must show together, as the cause of one incident.
    pub fn cause(self) -> [&'static str; 2] {
        match self {
            Self::SlowOst => ["scratch-OST0002:", "is slow"],
            Self::StalledOst => ["scratch-OST0003:", "stalled"],
            Self::MetadataStorm => ["metadata storm", STORM_JOB],
            Self::FullOst => ["scratch-OST0009:", "space usage is 100 %"],
            Self::ServerCrash => {
                ["mds2: the server stopped responding", "testfs0-MDT0001 is in recovery on mds1"]
            }
            Self::SilentObserver => ["oss11: the observer is not responding", "only monitoring is affected"],
            Self::FailingDisk => ["disk /dev/sdc", "affected targets: scratch-OST0005"],
            Self::ArchiveFull => ["archive 1", "No space left"],
        }
    }

    /// Returns the time within which the dashboard must name the cause.
    pub fn time_limit(self) -> Duration {
        Duration::from_secs(if self == Self::MetadataStorm { 120 } else { 60 })
    }

    /// Returns the XPath of the dashboard's entry that names the whole cause.
    pub fn entry(self) -> String {
        entry_with(&self.cause())
    }

    /// Like [`Self::entry`], but still matches when the incident has progressed.
    pub fn subject_entry(self) -> String {
        entry_with(&self.cause()[..1])
    }
}

fn entry_with(texts: &[&str]) -> String {
    let conditions: Vec<_> = texts.iter().map(|text| format!(r#"[contains(., "{text}")]"#)).collect();
    format!(r#"//ul[@id="incidents"]/li[.//p[@class="cause"]{}]"#, conditions.concat())
}

/// Turns a device mapper device into a logical volume on a RAID 6 whose disk `sdc` has failed.
fn put_on_degraded_raid(block: &Path, mapped_name: &str) {
    const DISK_SECTORS: u64 = 60 << 31;
    for disk in ["sda", "sdb", "sdc", "sdd"] {
        write(block.join(disk).join("size"), DISK_SECTORS);
        write(block.join(disk).join("device/state"), "running");
        write(block.join("md0/slaves").join(disk), "");
        write(
            block.join(format!("md0/md/dev-{disk}/state")),
            if disk == "sdc" { "faulty" } else { "in_sync" },
        );
    }
    for (file, text) in
        [("level", "raid6"), ("raid_disks", "4"), ("degraded", "1"), ("array_state", "active")]
    {
        write(block.join("md0/md").join(file), text);
    }
    write(block.join("md0/size"), 2 * DISK_SECTORS);
    let mut devices = fs::read_dir(block).unwrap().map(|entry| entry.unwrap().path());
    let device = devices
        .find(|device| {
            fs::read_to_string(device.join("dm/name")).is_ok_and(|name| name.trim() == mapped_name)
        })
        .unwrap();
    fs::remove_dir_all(device.join("slaves")).unwrap();
    write(device.join("slaves/md0"), "");
    write(device.join("dm/uuid"), "LVM-demo");
}
