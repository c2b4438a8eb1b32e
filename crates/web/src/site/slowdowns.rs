//! Finds the targets that are much slower than usual, but not slow enough for an alert. A heavy job can slow
//! a target down in this way although nothing is broken. No notification is needed. But other users notice
//! the slowdown, so the file system is not shown as healthy.

use coordinatool_observer_api::probe::ProbeStep;
use schemars::JsonSchema;
use serde::Serialize;

use super::Site;
use super::health::slow::Measure;
use super::target::{MountState, Target};

const MICROSECONDS_PER_SECOND: f64 = 1e6;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SlowOperation {
    Read,
    Write,
    Metadata,
    ProbeRequest,
    ProbeOpen,
    ProbeWrite,
}

impl SlowOperation {
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::Read => "a read request",
            Self::Write => "a write request",
            Self::Metadata => "a metadata request",
            Self::ProbeRequest => "a status request from a client",
            Self::ProbeOpen => "opening a directory on a client",
            Self::ProbeWrite => "a small write from a client",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub(crate) struct Slowdown {
    pub target: String,
    pub server: String,
    pub operation: SlowOperation,
    pub seconds: f64,
    pub usual_seconds: f64,
}

impl Slowdown {
    fn factor(&self) -> f64 {
        self.seconds / self.usual_seconds
    }
}

impl Site {
    /// Returns at most one slowdown per target of a file system, the worst first. A target that is reported
    /// as slow or stalled has none.
    pub(crate) fn slowdowns(&self, file_system: &str) -> Vec<Slowdown> {
        let mut found = Vec::new();
        for target in self.targets.values().filter(|target| target.file_system == file_system) {
            if self.health.impairment(target.name()).is_none() {
                found.extend(self.slowdown(target));
            }
        }
        found.sort_by(|one, other| other.factor().total_cmp(&one.factor()));
        found
    }

    /// Returns the worse of the slowdowns that the target's server and a client have measured.
    pub(crate) fn slowdown(&self, target: &Target) -> Option<Slowdown> {
        if target.state != MountState::Mounted {
            return None;
        }
        let both = self.slowdown_on_server(target).into_iter().chain(self.slowdown_on_client(target));
        both.max_by(|one, other| one.factor().total_cmp(&other.factor()))
    }

    fn slowdown_on_server(&self, target: &Target) -> Option<Slowdown> {
        let health = self.health.targets.get(target.name())?;
        let measures = [
            (Measure::Read, SlowOperation::Read),
            (Measure::Write, SlowOperation::Write),
            (Measure::Metadata, SlowOperation::Metadata),
        ];
        measures.into_iter().find_map(|(measure, operation)| {
            let comparison = health.latency(measure).slowdown()?;
            Some(Slowdown {
                target: target.name().to_owned(),
                server: target.server.clone(),
                operation,
                seconds: comparison.latency / MICROSECONDS_PER_SECOND,
                usual_seconds: comparison.usual? / MICROSECONDS_PER_SECOND,
            })
        })
    }

    fn slowdown_on_client(&self, target: &Target) -> Option<Slowdown> {
        let probe = self.health.probe_slowdowns.get(target.name())?;
        let operation = match probe.step {
            ProbeStep::Request => SlowOperation::ProbeRequest,
            ProbeStep::Open => SlowOperation::ProbeOpen,
            ProbeStep::Write | ProbeStep::Create | ProbeStep::Unknown => SlowOperation::ProbeWrite,
        };
        Some(Slowdown {
            target: target.name().to_owned(),
            server: target.server.clone(),
            operation,
            seconds: probe.seconds,
            usual_seconds: probe.usual_seconds?,
        })
    }
}
