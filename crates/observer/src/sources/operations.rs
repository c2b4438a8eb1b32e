//! What targets, their disks and the mounts of this host do.

use crate::formats::{histogram, stats};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;

static START: Family =
    Family::gauge("lustre_stats_start_time", "Since when operations are counted, in seconds since 1970");

static OPERATIONS: Family = Family::counter("lustre_stats_total", "Operations of an MDT");
static TIME_MIN: Family =
    Family::gauge("lustre_stats_time_min", "Shortest time of an operation in microseconds");
static TIME_MAX: Family =
    Family::gauge("lustre_stats_time_max", "Longest time of an operation in microseconds");
static TIME_TOTAL: Family =
    Family::gauge("lustre_stats_time_total", "Time of all operations in microseconds");

/// Metrics of reads, or of writes.
#[derive(Debug)]
pub struct Transfers {
    /// How many.
    pub samples: Family,
    /// The smallest.
    pub min: Family,
    /// The largest.
    pub max: Family,
    /// All together.
    pub bytes: Family,
}

impl Transfers {
    /// Adds them.
    pub fn add(
        &'static self,
        labels: &[(&str, &str)],
        samples: u64,
        values: stats::Values,
        metrics: &mut Metrics,
    ) {
        metrics.add(&self.samples, labels, samples);
        metrics.add(&self.min, labels, values.min);
        metrics.add(&self.max, labels, values.max);
        metrics.add(&self.bytes, labels, values.sum);
    }
}

static READS: Transfers = Transfers {
    samples: Family::counter("lustre_read_samples_total", "Reads"),
    min: Family::gauge("lustre_read_minimum_size_bytes", "Smallest read in bytes"),
    max: Family::counter("lustre_read_maximum_size_bytes", "Largest read in bytes"),
    bytes: Family::counter("lustre_read_bytes_total", "Bytes read"),
};
static WRITES: Transfers = Transfers {
    samples: Family::counter("lustre_write_samples_total", "Writes"),
    min: Family::gauge("lustre_write_minimum_size_bytes", "Smallest write in bytes"),
    max: Family::counter("lustre_write_maximum_size_bytes", "Largest write in bytes"),
    bytes: Family::counter("lustre_write_bytes_total", "Bytes written"),
};
/// Operations of an OST's cache.
static CACHE: [(&str, Family); 5] = [
    ("get_page", Family::counter("lustre_get_page_total", "Pages asked for")),
    ("cache_access", Family::counter("lustre_cache_access_total", "Pages looked for in the cache")),
    ("cache_hit", Family::counter("lustre_cache_hit_total", "Pages found in the cache")),
    ("cache_miss", Family::counter("lustre_cache_miss_total", "Pages not found in the cache")),
    ("many_credits", Family::counter("lustre_many_credits_total", "Writes that needed many journal credits")),
];

static DISK_START: Family =
    Family::gauge("lustre_brw_stats_start_time", "Since when bulk I/O is counted, in seconds since 1970");
/// Histograms of bulk I/O by their titles.
static HISTOGRAMS: [(&str, Family); 8] = [
    ("pages per bulk r/w", Family::counter("lustre_pages_per_bulk_rw_total", "Bulk requests by pages")),
    (
        "discontiguous pages",
        Family::counter("lustre_discontiguous_pages_total", "Bulk requests by gaps in the file"),
    ),
    (
        "discontiguous blocks",
        Family::counter("lustre_discontiguous_blocks_total", "Bulk requests by gaps on the disk"),
    ),
    ("disk fragmented I/Os", Family::counter("lustre_dio_frags", "Bulk requests by I/Os of the disk")),
    ("disk I/Os in flight", Family::counter("lustre_disk_io", "I/Os by how many there were at once")),
    ("I/O time (1/1000s)", Family::counter("lustre_io_time_milliseconds_total", "I/Os by milliseconds")),
    ("disk I/O size", Family::counter("lustre_disk_io_total", "I/Os by bytes")),
    (
        "block maps msec",
        Family::counter("lustre_block_maps_milliseconds_total", "Searches for blocks by milliseconds"),
    ),
];

static MOUNT_OPERATIONS: Family =
    Family::counter("lustre_client_stats", "Operations of a mount on this host");
static MOUNT_START: Family = Family::gauge(
    "lustre_client_stats_start_time",
    "Since when operations of a mount are counted, in seconds since 1970",
);

/// An OST's `stats`.
pub fn of_ost(text: &str, target: &str, metrics: &mut Metrics) {
    start(text, "ost", target, metrics);
    for operation in stats::operations(text) {
        let labels = |name| [("component", "ost"), ("operation", name), ("target", target)];
        let transfers = match operation.name {
            "read_bytes" => Some(("read", &READS)),
            "write_bytes" => Some(("write", &WRITES)),
            _ => None,
        };
        if let (Some((name, transfers)), Some(values)) = (transfers, operation.values) {
            transfers.add(&labels(name), operation.samples, values, metrics);
        }
    }
}

/// The `stats` of an OST's disk.
pub fn of_cache(text: &str, target: &str, metrics: &mut Metrics) {
    for operation in stats::operations(text) {
        if let Some((name, family)) = CACHE.iter().find(|(name, _)| *name == operation.name) {
            metrics.add(
                family,
                &[("component", "ost"), ("operation", name), ("target", target)],
                operation.samples,
            );
        }
    }
}

/// An MDT's `md_stats`.
pub fn of_mdt(text: &str, target: &str, metrics: &mut Metrics) {
    start(text, "mdt", target, metrics);
    for operation in stats::operations(text) {
        let labels = [("component", "mdt"), ("operation", operation.name), ("target", target)];
        metrics.add(&OPERATIONS, &labels, operation.samples);
        if let Some(values) = operation.values {
            metrics.add(&TIME_MIN, &labels, values.min);
            metrics.add(&TIME_MAX, &labels, values.max);
            metrics.add(&TIME_TOTAL, &labels, values.sum);
        }
    }
}

fn start(text: &str, component: &str, target: &str, metrics: &mut Metrics) {
    if let Some(time) = stats::start_time(text) {
        metrics.add(&START, &[("component", component), ("target", target)], time);
    }
}

/// A target's disk: how its bulk I/O is cut.
pub fn of_disk(parameters: &Parameters, directory: &str, target: &[(&str, &str); 2], metrics: &mut Metrics) {
    let text = parameters.text(&format!("{directory}/brw_stats")).unwrap_or_default();
    if let Some(time) = stats::start_time(&text) {
        metrics.add(&DISK_START, target, time);
    }
    for bucket in histogram::buckets(&text) {
        let Some((_, family)) = HISTOGRAMS.iter().find(|(title, _)| *title == bucket.title) else { continue };
        let size = bucket.size.to_string();
        let [component, target] = *target;
        for (operation, count) in [("read", bucket.reads), ("write", bucket.writes)] {
            let labels = [component, ("operation", operation), ("size", &*size), target];
            metrics.add(family, &labels, count);
        }
    }
}

/// The mounts of this host.
pub fn of_mounts(parameters: &Parameters, metrics: &mut Metrics) {
    for name in parameters.names("llite") {
        let text = parameters.text(&format!("llite/{name}/stats")).unwrap_or_default();
        if let Some(time) = stats::start_time(&text) {
            metrics.add(&MOUNT_START, &[("target", &name)], time);
        }
        for operation in stats::operations(&text) {
            let labels = [("operation", operation.name), ("target", &*name)];
            metrics.add(&MOUNT_OPERATIONS, &labels, operation.samples);
        }
    }
}
