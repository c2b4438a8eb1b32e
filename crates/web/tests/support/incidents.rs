//! Plays common Lustre incidents on the simulated site. Each one changes only the simulated servers, so the
//! web UI has to detect it through the observers, the manager and the daemon.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::job_files::{STORM_JOB, start_storm};
use super::journal::{self, ERROR, WARNING};
use super::lustre_files::{Fault, set_fault, write};
use super::page::is_alert;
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

    /// Returns the kind of fault and the subject of the alert that is the incident's cause.
    pub fn fault_and_subject(self) -> (&'static str, &'static str) {
        match self {
            Self::SlowOst => ("target_slow", "scratch-OST0002"),
            Self::StalledOst => ("target_stalled", "scratch-OST0003"),
            Self::MetadataStorm => ("job_storm", "testfs0-MDT0000"),
            Self::FullOst => ("target_full", "scratch-OST0009"),
            Self::ServerCrash => ("server_down", "mds2"),
            Self::SilentObserver => ("observer_silent", "oss11"),
            Self::FailingDisk => ("storage", "oss12"),
            Self::ArchiveFull => ("archive_paused", "testfs0"),
        }
    }

    /// Returns whether the web UI has all the facts of [`Self::cause`], and treats them as the cause of an
    /// incident.
    pub fn is_diagnosed(self, site: &Site<'_>) -> bool {
        let status = site.page.site_status();
        let [alerts, incidents, targets] =
            ["alerts", "incidents", "targets"].map(|list| status[list].as_array().unwrap());

        // The server is down before its target has failed over.
        let has_failed_over = targets.iter().any(|target| {
            target["name"] == "testfs0-MDT0001" && target["server"] == "mds1" && target["recovering"] == true
        });
        if self == Self::ServerCrash && !has_failed_over {
            return false;
        }

        // The first alerts are weaker: the kernel logs I/O errors before the RAID reports the disk, and the
        // archive is paused for one mover before it is paused for all movers.
        let key_part = match self {
            Self::FailingDisk => "sdc",
            Self::ArchiveFull => "critical",
            _ => "",
        };
        let (fault, subject) = self.fault_and_subject();
        alerts.iter().any(|alert| {
            is_alert(alert, fault, key_part)
                && alert["subject"] == subject
                && incidents.iter().any(|incident| incident["alerts"][0] == alert["key"])
        })
    }

    /// Returns the XPath of the dashboard's entry whose cause has the incident's subject.
    pub fn entry(self) -> String {
        let (_, subject) = self.fault_and_subject();
        format!(r#"//ul[@id="incidents"]/li[.//p[@class="cause"]/a[.="{subject}"]]"#)
    }

    /// Returns the XPath of that entry if it has all texts of [`Self::cause`].
    pub fn entry_with_cause(self) -> String {
        let conditions = self.cause().map(|text| format!(r#"[contains(., "{text}")]"#));
        format!(r#"{}[.//p[@class="cause"]{}]"#, self.entry(), conditions.concat())
    }
}

/// Turns a device mapper device into a logical volume on a RAID 6 whose disk `sdc` has failed.
pub fn put_on_degraded_raid(block: &Path, mapped_name: &str) {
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
