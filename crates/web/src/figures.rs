//! The figures of which a history is kept.

use Combine::{Max, Mean, Sum};

use crate::units::Unit::{self, Bytes, BytesPerSecond, Count, Microseconds, PerSecond, Seconds, Share};

/// What has figures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// An object storage target.
    Ost,
    /// A metadata target.
    Mdt,
    /// A server.
    Server,
    /// The HSM daemon of a file system.
    Hsm,
}

/// How the values of several targets or servers become one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Combine {
    Sum,
    Mean,
    Max,
}

/// One figure.
#[derive(Debug, PartialEq, Eq)]
pub struct Figure {
    /// Its name in addresses.
    pub name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) unit: Unit,
    pub(crate) combine: Combine,
}

const fn figure(name: &'static str, title: &'static str, unit: Unit, combine: Combine) -> Figure {
    Figure { name, title, unit, combine }
}

const fn operation(name: &'static str) -> Figure {
    figure(name, name, PerSecond, Sum)
}

static OST: [Figure; 7] = [
    figure("read", "Read", BytesPerSecond, Sum),
    figure("write", "Written", BytesPerSecond, Sum),
    figure("requests", "I/O requests", PerSecond, Sum),
    figure("latency", "I/O latency", Microseconds, Mean),
    figure("used", "Space used", Bytes, Sum),
    figure("space", "OST fullness", Share, Mean),
    figure("objects", "OST inodes used", Share, Mean),
];
static MDT: [Figure; 16] = [
    figure("operations", "Metadata operations", PerSecond, Sum),
    figure("mdt_latency", "Metadata latency", Microseconds, Mean),
    figure("files", "Files", Count, Sum),
    figure("mdt_space", "MDT fullness", Share, Mean),
    figure("inodes", "MDT inodes used", Share, Mean),
    figure("clients", "Clients", Count, Max),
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
static SERVER: [Figure; 3] = [
    figure("cpu", "Processors busy", Share, Mean),
    figure("memory", "Memory used", Share, Mean),
    figure("load", "Load average", Count, Mean),
];
static HSM: [Figure; 6] = [
    figure("hsm_waiting", "Waiting", Count, Sum),
    figure("hsm_running", "Running", Count, Sum),
    figure("hsm_ended", "HSM requests ended", PerSecond, Sum),
    figure("hsm_bytes", "HSM throughput", BytesPerSecond, Sum),
    figure("hsm_oldest", "Age of the oldest request", Seconds, Max),
    figure("hsm_failed", "Failed requests", Count, Sum),
];

impl Kind {
    pub(crate) const ALL: [Self; 4] = [Self::Ost, Self::Mdt, Self::Server, Self::Hsm];

    /// Its figures, in the order of the columns of its history: a change is a new format of those files.
    pub fn figures(self) -> &'static [Figure] {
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

    pub(crate) fn column(self, figure: &str) -> Option<usize> {
        self.figures().iter().position(|known| known.name == figure)
    }

    /// A value for each figure, by its name. What is not known is NaN.
    pub fn values(self, value: impl Fn(&str) -> Option<f64>) -> Vec<f32> {
        let finite =
            |figure: &Figure| value(figure.name).map(|value| value as f32).filter(|value| value.is_finite());
        self.figures().iter().map(|figure| finite(figure).unwrap_or(f32::NAN)).collect()
    }
}

/// Collects values to combine them. NaN does not count.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tally {
    sum: f32,
    max: f32,
    count: u32,
}

impl Tally {
    pub fn add(&mut self, value: f32) {
        if !value.is_nan() {
            *self = Self { sum: self.sum + value, max: self.max.max(value), count: self.count + 1 };
        }
    }

    /// NaN without values.
    pub fn get(self, combine: Combine) -> f32 {
        match combine {
            _ if self.count == 0 => f32::NAN,
            Sum => self.sum,
            Mean => self.sum / self.count as f32,
            Max => self.max,
        }
    }
}

impl Combine {
    pub fn of(self, values: impl IntoIterator<Item = f32>) -> f32 {
        let mut tally = Tally::default();
        values.into_iter().for_each(|value| tally.add(value));
        tally.get(self)
    }
}
