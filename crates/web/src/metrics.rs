//! Definitions of the metrics that are recorded in the history.

use Aggregation::{Max, Mean, Sum};

use crate::units::Unit::{
    self, Bytes, BytesPerSecond, Count, FillLevel, Microseconds, PerSecond, Seconds, Share,
};

/// The type of object that a metric describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ObjectKind {
    /// An object storage target.
    Ost,
    /// A metadata target.
    Mdt,
    /// A Lustre server.
    Server,
    /// The HSM daemon of a file system.
    Hsm,
}

/// How the values of several targets or servers are aggregated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Aggregation {
    Sum,
    Mean,
    Max,
}

/// The definition of one metric.
#[derive(Debug, PartialEq, Eq)]
pub struct Metric {
    /// The name used in URLs and exports.
    pub name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) unit: Unit,
    pub(crate) aggregation: Aggregation,
    /// The metric measures used space or inodes, whose latest value matters more than its mean.
    pub(crate) is_fill_level: bool,
}

const fn metric(name: &'static str, title: &'static str, unit: Unit, aggregation: Aggregation) -> Metric {
    Metric { name, title, unit, aggregation, is_fill_level: false }
}

const fn fill_level(name: &'static str, title: &'static str, unit: Unit, aggregation: Aggregation) -> Metric {
    Metric { is_fill_level: true, ..metric(name, title, unit, aggregation) }
}

const fn operation(name: &'static str) -> Metric {
    metric(name, name, PerSecond, Sum)
}

static OST: [Metric; 7] = [
    metric("read", "Read throughput", BytesPerSecond, Sum),
    metric("write", "Write throughput", BytesPerSecond, Sum),
    metric("requests", "I/O requests", PerSecond, Sum),
    metric("latency", "I/O latency", Microseconds, Mean),
    fill_level("used", "OST space used", Bytes, Sum),
    fill_level("space", "OST space used (%)", FillLevel, Mean),
    fill_level("objects", "OST inodes used (%)", FillLevel, Mean),
];
static MDT: [Metric; 16] = [
    metric("operations", "Metadata operations", PerSecond, Sum),
    metric("mdt_latency", "Metadata latency", Microseconds, Mean),
    fill_level("files", "Files", Count, Sum),
    fill_level("mdt_space", "MDT space used (%)", FillLevel, Mean),
    fill_level("inodes", "MDT inodes used (%)", FillLevel, Mean),
    metric("clients", "Clients", Count, Max),
    operation("open"),
    operation("close"),
    operation("getattr"),
    operation("setattr"),
    operation("getxattr"),
    operation("mknod"),
    operation("unlink"),
    operation("mkdir"),
    operation("rmdir"),
    operation("rename"),
];
static SERVER: [Metric; 3] = [
    metric("cpu", "CPU usage", Share, Mean),
    metric("memory", "Memory usage", Share, Mean),
    metric("load", "Load average", Count, Mean),
];
static HSM: [Metric; 6] = [
    metric("hsm_waiting", "Queued requests", Count, Sum),
    metric("hsm_running", "Running requests", Count, Sum),
    metric("hsm_ended", "HSM requests completed", PerSecond, Sum),
    metric("hsm_bytes", "HSM throughput", BytesPerSecond, Sum),
    metric("hsm_oldest", "Age of the oldest HSM request", Seconds, Max),
    metric("hsm_failed", "Failed HSM requests", Count, Sum),
];

impl ObjectKind {
    pub(crate) const ALL: [Self; 4] = [Self::Ost, Self::Mdt, Self::Server, Self::Hsm];

    /// Returns the metrics of this kind in the column order of the history files. Changing the list changes
    /// the file format.
    pub fn metrics(self) -> &'static [Metric] {
        match self {
            Self::Ost => &OST,
            Self::Mdt => &MDT,
            Self::Server => &SERVER,
            Self::Hsm => &HSM,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ost => "OST",
            Self::Mdt => "MDT",
            Self::Server => "Server",
            Self::Hsm => "HSM",
        }
    }

    pub(crate) fn column(self, metric: &str) -> Option<usize> {
        self.metrics().iter().position(|known| known.name == metric)
    }

    /// Calls `value` with the name of each metric and returns the results in column order. Unknown values are
    /// NaN.
    pub fn values(self, value: impl Fn(&str) -> Option<f64>) -> Vec<f32> {
        let finite =
            |metric: &Metric| value(metric.name).map(|value| value as f32).filter(|value| value.is_finite());
        self.metrics().iter().map(|metric| finite(metric).unwrap_or(f32::NAN)).collect()
    }
}

/// Accumulates values for aggregation, ignoring NaN.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Accumulator {
    sum: f32,
    max: f32,
    count: u32,
}

impl Accumulator {
    pub(crate) fn add(&mut self, value: f32) {
        if !value.is_nan() {
            *self = Self { sum: self.sum + value, max: self.max.max(value), count: self.count + 1 };
        }
    }

    pub(crate) fn count(self) -> usize {
        self.count as usize
    }

    /// Returns the aggregate, or NaN if no value was added.
    pub(crate) fn get(self, aggregation: Aggregation) -> f32 {
        match aggregation {
            _ if self.count == 0 => f32::NAN,
            Sum => self.sum,
            Mean => self.sum / self.count as f32,
            Max => self.max,
        }
    }
}

impl Aggregation {
    pub(crate) fn of(self, values: impl IntoIterator<Item = f32>) -> f32 {
        let mut accumulator = Accumulator::default();
        values.into_iter().for_each(|value| accumulator.add(value));
        accumulator.get(self)
    }
}
