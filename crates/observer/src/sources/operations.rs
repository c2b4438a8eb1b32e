//! Operation and I/O metrics of targets, their backing devices and this host's client mounts.

use coordinatool_observer_api::targets::BulkIo;

use crate::formats::{histogram, stats};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;

static START: Family =
    Family::gauge("lustre_stats_start_time", "Unix time at which the operation counters of a target started");

static OPERATIONS: Family = Family::counter("lustre_stats_total", "Number of operations on an MDT");
static TIME_MIN: Family =
    Family::gauge("lustre_stats_time_min", "Shortest duration of an MDT operation, in microseconds");
static TIME_MAX: Family =
    Family::gauge("lustre_stats_time_max", "Longest duration of an MDT operation, in microseconds");
static TIME_TOTAL: Family =
    Family::gauge("lustre_stats_time_total", "Total duration of MDT operations, in microseconds");

/// The four metric families that describe either reads or writes.
#[derive(Debug)]
pub(crate) struct Transfers {
    /// Number of transfers.
    pub samples: Family,
    /// Size of the smallest transfer.
    pub min: Family,
    /// Size of the largest transfer.
    pub max: Family,
    /// Total bytes transferred.
    pub bytes: Family,
}

impl Transfers {
    /// Adds one series to each of the four families.
    pub(crate) fn add(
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
    samples: Family::counter("lustre_read_samples_total", "Number of reads from an OST"),
    min: Family::gauge("lustre_read_minimum_size_bytes", "Smallest read from an OST, in bytes"),
    max: Family::counter("lustre_read_maximum_size_bytes", "Largest read from an OST, in bytes"),
    bytes: Family::counter("lustre_read_bytes_total", "Bytes read from an OST"),
};
static WRITES: Transfers = Transfers {
    samples: Family::counter("lustre_write_samples_total", "Number of writes to an OST"),
    min: Family::gauge("lustre_write_minimum_size_bytes", "Smallest write to an OST, in bytes"),
    max: Family::counter("lustre_write_maximum_size_bytes", "Largest write to an OST, in bytes"),
    bytes: Family::counter("lustre_write_bytes_total", "Bytes written to an OST"),
};
/// The page cache counters of an OST, by their name in the `stats` file.
static CACHE: [(&str, Family); 5] = [
    ("get_page", Family::counter("lustre_get_page_total", "Page requests on an OST")),
    ("cache_access", Family::counter("lustre_cache_access_total", "Page lookups in the cache of an OST")),
    ("cache_hit", Family::counter("lustre_cache_hit_total", "Pages found in the cache of an OST")),
    ("cache_miss", Family::counter("lustre_cache_miss_total", "Pages not found in the cache of an OST")),
    ("many_credits", Family::counter("lustre_many_credits_total", "Writes that needed many journal credits")),
];

const REQUEST_PAGES: &str = "pages per bulk r/w";
const DISK_TIME: &str = "I/O time (1/1000s)";
const DISK_BYTES: &str = "disk I/O size";

static DISK_START: Family =
    Family::gauge("lustre_brw_stats_start_time", "Unix time at which the bulk I/O counters started");
/// The metric for each histogram in `brw_stats`, by histogram title.
static HISTOGRAMS: [(&str, Family); 8] = [
    (
        REQUEST_PAGES,
        Family::counter("lustre_pages_per_bulk_rw_total", "Bulk I/O requests by number of pages"),
    ),
    (
        "discontiguous pages",
        Family::counter(
            "lustre_discontiguous_pages_total",
            "Bulk I/O requests by number of discontiguous pages in the file",
        ),
    ),
    (
        "discontiguous blocks",
        Family::counter(
            "lustre_discontiguous_blocks_total",
            "Bulk I/O requests by number of discontiguous blocks on disk",
        ),
    ),
    (
        "disk fragmented I/Os",
        Family::counter(
            "lustre_dio_frags",
            "Bulk I/O requests by number of disk I/Os that they were split into",
        ),
    ),
    ("disk I/Os in flight", Family::counter("lustre_disk_io", "Disk I/Os by number of I/Os in flight")),
    (
        DISK_TIME,
        Family::counter("lustre_io_time_milliseconds_total", "Disk I/Os by duration in milliseconds"),
    ),
    (DISK_BYTES, Family::counter("lustre_disk_io_total", "Disk I/Os by size in bytes")),
    (
        "block maps msec",
        Family::counter(
            "lustre_block_maps_milliseconds_total",
            "Block mapping operations by duration in milliseconds",
        ),
    ),
];

static MOUNT_OPERATIONS: Family =
    Family::counter("lustre_client_stats", "Number of operations on a Lustre client mount of this host");
static MOUNT_START: Family = Family::gauge(
    "lustre_client_stats_start_time",
    "Unix time at which the operation counters of a client mount started",
);

/// Adds the metrics from an OST's `stats` file.
pub(crate) fn add_ost_metrics(text: &str, target: &str, metrics: &mut Metrics) {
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

/// Adds the cache metrics from the `stats` file of an OST's backing device (OSD).
pub(crate) fn add_cache_metrics(text: &str, target: &str, metrics: &mut Metrics) {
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

/// Adds the metrics from an MDT's `md_stats` file.
pub(crate) fn add_mdt_metrics(text: &str, target: &str, metrics: &mut Metrics) {
    start(text, "mdt", target, metrics);
    for operation in stats::operations(text) {
        let labels = [("component", "mdt"), ("operation", operation.name), ("target", target)];
        metrics.add(&OPERATIONS, &labels, operation.samples);
        let Some(sum) = operation.sum else { continue };
        metrics.add(&TIME_TOTAL, &labels, sum);
        if let Some(values) = operation.values {
            metrics.add(&TIME_MIN, &labels, values.min);
            metrics.add(&TIME_MAX, &labels, values.max);
        }
    }
}

fn start(text: &str, component: &str, target: &str, metrics: &mut Metrics) {
    if let Some(time) = stats::start_time(text) {
        metrics.add(&START, &[("component", component), ("target", target)], time);
    }
}

/// Adds the bulk I/O histograms of a target's backing device (OSD).
pub(crate) fn add_bulk_io_metrics(
    parameters: &Parameters,
    directory: &str,
    target: &[(&str, &str); 2],
    metrics: &mut Metrics,
) -> Option<BulkIo> {
    let text = parameters.text(&format!("{directory}/brw_stats"))?;
    let mut bulk_io = BulkIo::default();
    if let Some(time) = stats::start_time(&text) {
        metrics.add(&DISK_START, target, time);
    }
    for bucket in histogram::buckets(&text) {
        add_bucket(&mut bulk_io, bucket);
        let Some((_, family)) = HISTOGRAMS.iter().find(|(title, _)| *title == bucket.title) else { continue };
        let size = bucket.size.to_string();
        let [component, target] = *target;
        for (operation, count) in [("read", bucket.reads), ("write", bucket.writes)] {
            let labels = [component, ("operation", operation), ("size", &*size), target];
            metrics.add(family, &labels, count);
        }
    }
    Some(bulk_io)
}

/// Adds the operation counts of this host's client mounts.
pub(crate) fn add_client_mount_metrics(parameters: &Parameters, metrics: &mut Metrics) {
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

fn add_bucket(bulk_io: &mut BulkIo, bucket: histogram::Bucket<'_>) {
    /// A bucket spans from half of its upper bound to its upper bound, so its middle is at 75% of the
    /// bound. That is 750 µs for each millisecond of the bound.
    const MIDDLE_MICROSECONDS: u64 = 750;
    let histogram::Bucket { title, size, reads, writes } = bucket;
    match title {
        REQUEST_PAGES => bulk_io.request_pages.push([size, reads, writes]),
        DISK_BYTES => bulk_io.disk_bytes.push([size, reads, writes]),
        // Skip the first bucket, which covers 0 to 1 ms. Counting it would overstate the latency of flash
        // devices.
        DISK_TIME if size > 1 => {
            let wait = writes.saturating_mul(size).saturating_mul(MIDDLE_MICROSECONDS);
            bulk_io.write_wait_microseconds = bulk_io.write_wait_microseconds.saturating_add(wait);
        }
        _ => {}
    }
}
