//! The response to `GET /api/v1/logs`.

use serde::{Deserialize, Serialize};

pub const PATH: &str = "/api/v1/logs";
/// A page with fewer lines is the last one for now.
pub const MAX_PAGE_LINES: usize = 500;
pub const MICROS_PER_SECOND: u64 = 1_000_000;

#[derive(Debug, Serialize, Deserialize)]
pub struct LogPage {
    pub lines: Vec<Line>,
    /// The value of the parameter `after` for the next page.
    pub cursor: String,
    /// The number of lines that the observer has discarded since the cursor of the request.
    #[serde(default)]
    pub missed: u64,
    /// The Unix time in microseconds, on the server's clock.
    pub now_us: u64,
    /// The reasons why parts of the journal cannot be read.
    #[serde(default)]
    pub problems: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", from = "String")]
pub enum Severity {
    #[default]
    Info,
    Warning,
    Error,
}

/// A severity that only a newer observer has is read as `Info`.
impl From<String> for Severity {
    fn from(name: String) -> Self {
        match name.as_str() {
            "error" => Self::Error,
            "warning" => Self::Warning,
            _ => Self::Info,
        }
    }
}

/// A log line as the observer sends it. Lines are ordered by time.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Line {
    /// Unix time in microseconds, on the server's clock.
    pub time_us: u64,
    /// `lustre`, `lnet`, `storage`, `kernel`, or the name of a systemd service.
    pub source: String,
    #[serde(default)]
    pub severity: Severity,
    pub text: String,
}

impl Line {
    pub fn is_from_kernel(&self) -> bool {
        matches!(&*self.source, "lustre" | "lnet" | "storage" | "kernel")
    }

    pub fn seconds(&self) -> u64 {
        self.time_us / MICROS_PER_SECOND
    }
}
