//! Simulates the files of Lustre servers with changing synthetic statistics, in the formats of
//! `observer/tests/data/busy.txt`.

use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};

use coordinatool_web::metrics::ObjectKind;

use super::job_files::{JobFiles, stats_line};

/// An OST with slower disks. It stands out in the heat map but raises no alert.
pub const SLOW_OST: &str = "scratch-OST0007";
/// Size of each target.
const SIZE_BYTES: f64 = (120_u64 << 40) as f64;
const INODES: f64 = 4e8;
const CLIENTS: usize = 24;
/// Duration of a simulated recovery.
const RECOVERY_SECONDS: u64 = 30;
const OPERATIONS: [(&str, f64); 6] =
    [("open", 0.22), ("close", 0.22), ("getattr", 0.38), ("setattr", 0.1), ("unlink", 0.06), ("mkdir", 0.02)];

/// Replaces a file atomically, so that readers never see partial content, as with a kernel file.
pub fn write(path: PathBuf, text: impl std::fmt::Display) {
    if harness::demo::is_ending() {
        return;
    }
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path.with_extension("new"), format!("{text}\n")).unwrap();
    fs::rename(path.with_extension("new"), path).unwrap();
}

/// Returns a pseudo-random number from 0 to 1 that depends only on the argument.
pub fn noise(of: impl std::hash::Hash) -> f64 {
    (BuildHasherDefault::<DefaultHasher>::new().hash_one(of) % 1000) as f64 / 1000.0
}

/// Returns a simulated load from 0 to 1: a daily cycle plus jobs that start and finish.
pub fn load(name: &str, at: u64) -> f64 {
    0.25 + 0.15 * (at as f64 / 13_751.0).sin()
        + 0.35 * noise((name, at / 700)).powi(2)
        + 0.15 * noise((name, at / 130))
}

/// A fault of a simulated target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Requests take 500 times as long, which is about 2 s on an OST.
    Slow,
    /// The disk has I/O in flight and completes none.
    Stalled,
    Full,
}

const FAULTS: [(Fault, &str); 3] =
    [(Fault::Slow, "slow"), (Fault::Stalled, "stalled"), (Fault::Full, "full")];

/// Starts or ends (`None`) a fault of a running target. `directory` is the parent of the servers' roots.
pub fn set_fault(directory: &Path, target: &str, fault: Option<Fault>) {
    let word = FAULTS.iter().find(|(known, _)| Some(*known) == fault).map_or("", |(_, word)| word);
    write(directory.join("faults").join(target), word);
}

fn read_fault(root: &Path, target: &str) -> Option<Fault> {
    let text = fs::read_to_string(root.with_file_name("faults").join(target)).ok()?;
    FAULTS.into_iter().find(|(_, word)| *word == text.trim()).map(|(fault, _)| fault)
}

pub struct Target {
    pub name: String,
    pub kind: ObjectKind,
    /// The root directory of the target's current server, and the time of the move there (0 for the first
    /// mount).
    mounted: Option<(PathBuf, u64)>,
    /// Totals of bytes read, bytes written, operations and operation time.
    counted: [f64; 4],
    created: u64,
    pub fault: Option<Fault>,
    /// The number of the device `dm-N`.
    device_number: usize,
    job_files: JobFiles,
}

impl Target {
    pub fn new(name: String, now: u64) -> Self {
        Self {
            kind: if name.contains("-OST") { ObjectKind::Ost } else { ObjectKind::Mdt },
            name,
            mounted: None,
            counted: [0.0; 4],
            created: now,
            fault: None,
            device_number: 0,
            job_files: JobFiles::default(),
        }
    }

    /// Returns the simulated value of a web UI metric at the time `at`.
    pub fn metric(&self, metric: &str, at: u64) -> f64 {
        let slowness = match self.fault {
            Some(Fault::Slow) => 500.0,
            _ if self.name == SLOW_OST => 6.0,
            _ => 1.0,
        };
        let load = |shift| load(&self.name[..7], at + shift) * (0.85 + 0.3 * noise((&self.name, at / 20)));
        match metric {
            "read" | "write" | "operations" if self.fault == Some(Fault::Stalled) => 0.0,
            "write" if self.fault == Some(Fault::Full) => 0.0,
            "space" | "mdt_space" if self.fault == Some(Fault::Full) => 0.9995,
            "read" => load(0) * 2.4e9 / slowness,
            "write" => load(5000) * 1.5e9 / slowness,
            "requests" => (self.metric("read", at) + self.metric("write", at)) / 4e6,
            "latency" => (1500.0 + 5000.0 * load(0)) * slowness,
            "operations" => load(900) * 40_000.0 / slowness,
            "mdt_latency" => (90.0 + 200.0 * load(900)) * slowness,
            "space" => {
                0.4 + 0.2 * noise(&self.name[..7])
                    + 0.15 * noise(&self.name)
                    + (at as f64 - self.created as f64) / 3e7
            }
            "used" => self.metric("space", at) * SIZE_BYTES,
            "mdt_space" | "objects" | "inodes" => 0.2,
            "files" => 0.2 * INODES,
            "clients" => CLIENTS as f64,
            _ => OPERATIONS
                .iter()
                .find(|one| one.0 == metric)
                .map_or(0.0, |one| one.1 * self.metric("operations", at)),
        }
    }

    /// Returns the parameter directories of the target's backing device (OSD) and of its service.
    fn directories(&self, root: &Path) -> [PathBuf; 2] {
        ["osd-ldiskfs", if self.kind == ObjectKind::Ost { "obdfilter" } else { "mdt" }]
            .map(|kind| root.join("sys/fs/lustre").join(kind).join(&self.name))
    }

    /// Makes the target's multipath device visible on the server under `root`.
    pub fn attach(&mut self, root: &Path, number: usize) {
        self.device_number = number;
        let device = root.join(format!("sys/block/dm-{number}"));
        write(device.join("size"), SIZE_BYTES / 512.0);
        write(device.join("dm/name"), self.name.to_lowercase());
        write(device.join("dm/uuid"), format!("mpath-3600a098000f6{number:08x}"));
        (0..2).for_each(|path| write(device.join(format!("slaves/nvme{path}n{}", number + 1)), ""));
    }

    /// Moves the target to the server under `root`, or unmounts it if `root` is `None`.
    pub fn place(&mut self, root: Option<PathBuf>, now: u64) {
        if self.mounted.as_ref().map(|(root, _)| root) == root.as_ref() {
            return;
        }
        let old = self.mounted.take();
        old.iter()
            .flat_map(|(root, _)| self.directories(root))
            .for_each(|directory| fs::remove_dir_all(directory).unwrap());
        let Some(root) = root else { return };
        let has_moved = std::mem::take(&mut self.counted) != [0.0; 4];
        self.job_files = JobFiles::default();
        let [disk, service] = self.directories(&root);
        self.write_space(&disk, now);
        self.write_histograms(&disk);
        super::quota_files::write_usage(&disk, &self.name);
        write(disk.join("mntdev"), format!("/dev/mapper/{}", self.name.to_lowercase()));
        write(service.join("eviction_count"), u8::from(has_moved));
        if self.kind == ObjectKind::Mdt {
            (1..=CLIENTS)
                .for_each(|client| write(service.join(format!("exports/10.1.0.{client}@o2ib/uuid")), client));
        }
        if self.name.ends_with("MDT0000") {
            super::quota_files::write_limits(&root, &self.name[..7], now);
            write(root.join("sys/fs/lustre/mgs/MGS/live").join(&self.name[..7]), "");
        }
        self.mounted = Some((root, if has_moved { now } else { 0 }));
    }

    fn write_space(&self, disk: &Path, now: u64) {
        let used = self.metric(if self.kind == ObjectKind::Ost { "space" } else { "mdt_space" }, now);
        for (file, value) in [
            ("kbytestotal", SIZE_BYTES / 1024.0),
            ("kbytesavail", SIZE_BYTES / 1024.0 * (1.0 - used)),
            ("filestotal", INODES),
            ("filesfree", 0.8 * INODES),
        ] {
            write(disk.join(file), value as u64);
        }
    }

    /// Writes `brw_stats` with mostly large requests and some of a single page.
    fn write_histograms(&self, disk: &Path) {
        if self.kind != ObjectKind::Ost {
            return;
        }
        let mut text = String::new();
        for (title, first_size, suffix) in [("pages per bulk r/w", 1, ""), ("disk I/O size", 4, "K")] {
            text += &format!("\n{title}     ios   % cum % |  ios         % cum %\n");
            for (bucket, weight) in [12, 3, 2, 2, 3, 2, 4, 6, 30, 8, 70].into_iter().enumerate() {
                let [reads, writes] = [0, 1]
                    .map(|column| f64::from(weight) * 1e5 * (0.5 + noise((&self.name, bucket, column))));
                text += &format!("{}{suffix}:\t\t{reads:.0} 0 0 | {writes:.0} 0 0\n", first_size << bucket);
            }
        }
        write(disk.join("brw_stats"), text);
    }

    /// Writes the counters of the block device, which takes 80 % of the time of each request.
    fn write_disk_counters(&self, root: &Path) {
        let [_, _, count, microseconds] = self.counted;
        let wait_ms = 0.8 * microseconds / 1000.0;
        // A healthy disk has no I/O in flight, or it would appear stalled whenever a busy machine delays the
        // simulation.
        let in_flight = if matches!(self.fault, Some(Fault::Slow | Fault::Stalled)) { 64 } else { 0 };
        write(
            root.join(format!("sys/class/block/dm-{}/stat", self.device_number)),
            format!("{count:.0} 0 0 {wait_ms:.0} 0 0 0 0 {in_flight} 0 0"),
        );
    }

    /// Advances the counters by `seconds` of simulated load and writes the statistics files.
    pub fn work(&mut self, now: u64, seconds: f64, jobs: &[&str]) {
        let Some((root, since)) = &self.mounted else { return };
        let [disk, service] = self.directories(root);
        let fault = read_fault(root, &self.name);
        if fault != self.fault {
            self.fault = fault;
            self.write_space(&disk, now);
        }
        let [count, time] = if self.kind == ObjectKind::Ost {
            ["requests", "latency"]
        } else {
            ["operations", "mdt_latency"]
        };
        let [read, written, count, time] =
            ["read", "write", count, time].map(|metric| self.metric(metric, now));
        let count = count + self.job_files.advance_storm(root, &self.name, seconds);
        self.counted
            .iter_mut()
            .zip([read, written, count, count * time])
            .for_each(|(counted, rate)| *counted += rate * seconds);
        let stats = self.lines(1.0, stats_line);
        write(service.join(if self.kind == ObjectKind::Ost { "stats" } else { "md_stats" }), stats);
        self.write_disk_counters(root);
        if *since > 0 {
            let left = RECOVERY_SECONDS.saturating_sub(now - since);
            let back = (now - since) * CLIENTS as u64 / RECOVERY_SECONDS;
            let recovering =
                format!("status: RECOVERING\ntime_remaining: {left}\nconnected_clients: {back}/{CLIENTS}");
            let complete =
                format!("status: COMPLETE\nrecovery_start: {since}\nrecovery_duration: {RECOVERY_SECONDS}");
            write(service.join("recovery_status"), if left > 0 { recovering } else { complete });
        }
        self.job_files.write(&service, jobs, self.counted[2], |part, line| self.lines(part, line));
    }

    /// Formats the fraction `part` of the counters as statistics lines.
    fn lines(&self, part: f64, line: impl Fn(&str, u64, &str, u64) -> String) -> String {
        let [read, written, count, time] = self.counted.map(|counted| counted * part);
        let lines = match self.kind {
            ObjectKind::Ost => vec![
                ("read_bytes", read / 4e6, "bytes", read),
                ("write_bytes", written / 4e6, "bytes", written),
                ("read", count, "usecs", time),
            ],
            _ => OPERATIONS.map(|(name, part)| (name, count * part, "usecs", time * part)).into(),
        };
        lines
            .into_iter()
            .map(|(name, samples, unit, sum)| line(name, samples as u64, unit, sum as u64))
            .collect::<Vec<_>>()
            .join("\n")
    }
}
