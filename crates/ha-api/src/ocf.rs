//! The result of a resource agent's operation, and its interpretation.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How the process of an operation ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The process exited with this code.
    Exited(i32),
    /// The process was killed by this signal, other than for a timeout.
    Signaled(i32),
    /// The process timed out and was killed.
    TimedOut,
    /// The process could not be started, for this reason.
    NotRun(String),
    /// The agent was restarted while the process ran, so its exit code is unknown.
    Lost,
}

/// How to recover from a failure (OCF RA API 1.1, Pacemaker's recovery types).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Recovery {
    /// Restart the resource, first on the same host.
    Soft,
    /// The resource cannot run on this host; try another one.
    Hard,
    /// The resource cannot run on any host, because its configuration is invalid.
    Fatal,
}

/// The result of a monitor or probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Monitored {
    /// The resource is active. The exit code is 0, 8 (promoted), 190 (degraded) or 191 (promoted and
    /// degraded).
    Running {
        /// The resource works, but is more likely than usual to fail.
        degraded: bool,
        /// The resource is in the promoted role.
        promoted: bool,
    },
    /// The resource is cleanly stopped (exit code 7).
    Stopped,
    /// The resource cannot be active here, because required software is not installed (exit code 5). Like
    /// `Stopped`, this proves that the resource is inactive on the host.
    NotInstalled,
    /// The resource is neither healthy nor cleanly stopped, so it may be active.
    Failed(Recovery),
}

impl Outcome {
    /// The outcome of a start that the multi-mount protection of its disk has refused. No process can exit
    /// with this code, and managers of earlier versions treat it as an ordinary failure.
    pub const DISK_IN_USE: Self = Self::Exited(256);

    /// Formats the outcome followed by the resource agent's `reason`. `NotRun` already contains its reason.
    pub fn with_reason(&self, reason: &str) -> String {
        if reason.is_empty() || matches!(self, Self::NotRun(_)) {
            self.to_string()
        } else {
            format!("{self}: {reason}")
        }
    }

    /// Returns whether a start or stop reported success. This does not prove the resource's state; only a
    /// probe does.
    pub fn succeeded(&self) -> bool {
        *self == Outcome::Exited(0)
    }

    /// Interprets the outcome as the result of a monitor or probe.
    pub fn monitored(&self) -> Monitored {
        match self {
            Outcome::Exited(0) => Monitored::Running { degraded: false, promoted: false },
            Outcome::Exited(8) => Monitored::Running { degraded: false, promoted: true },
            Outcome::Exited(190) => Monitored::Running { degraded: true, promoted: false },
            Outcome::Exited(191) => Monitored::Running { degraded: true, promoted: true },
            Outcome::Exited(7) => Monitored::Stopped,
            Outcome::Exited(5) => Monitored::NotInstalled,
            _ => Monitored::Failed(self.recovery()),
        }
    }

    /// Returns how to recover if this outcome is a failure.
    pub fn recovery(&self) -> Recovery {
        match self {
            Outcome::Exited(2..=5) => Recovery::Hard,
            Outcome::Exited(6) => Recovery::Fatal,
            Outcome::NotRun(_) => Recovery::Hard,
            _ => Recovery::Soft,
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            &Outcome::DISK_IN_USE => f.write_str("refused by the disk"),
            Outcome::Exited(code) => match meaning_of_exit_code(*code) {
                Some(meaning) => write!(f, "{meaning} ({code})"),
                None => write!(f, "exit code {code}"),
            },
            Outcome::Signaled(signal) => write!(f, "killed by signal {signal}"),
            Outcome::TimedOut => f.write_str("timed out"),
            Outcome::NotRun(why) => write!(f, "could not be run: {why}"),
            Outcome::Lost => f.write_str("result unknown (the agent was restarted during the operation)"),
        }
    }
}

/// Describes the exit codes of the OCF RA API 1.1.
fn meaning_of_exit_code(code: i32) -> Option<&'static str> {
    Some(match code {
        0 => "success",
        1 => "failed",
        2 => "invalid parameters on this host",
        3 => "action not supported",
        4 => "insufficient privileges",
        5 => "not installed",
        6 => "invalid configuration",
        7 => "not running",
        8 => "running (promoted)",
        9 => "failed (promoted)",
        190 => "degraded",
        191 => "degraded (promoted)",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monitor_exit_codes_are_classified() {
        let running = |degraded, promoted| Monitored::Running { degraded, promoted };
        for (code, meaning) in [
            (0, running(false, false)),
            (1, Monitored::Failed(Recovery::Soft)),
            (2, Monitored::Failed(Recovery::Hard)),
            (3, Monitored::Failed(Recovery::Hard)),
            (4, Monitored::Failed(Recovery::Hard)),
            (5, Monitored::NotInstalled),
            (6, Monitored::Failed(Recovery::Fatal)),
            (7, Monitored::Stopped),
            (8, running(false, true)),
            (9, Monitored::Failed(Recovery::Soft)),
            (124, Monitored::Failed(Recovery::Soft)),
            (137, Monitored::Failed(Recovery::Soft)),
            (190, running(true, false)),
            (191, running(true, true)),
        ] {
            assert_eq!(Outcome::Exited(code).monitored(), meaning, "{code}");
        }
        for lost in [Outcome::Signaled(9), Outcome::TimedOut, Outcome::Lost] {
            assert_eq!(lost.monitored(), Monitored::Failed(Recovery::Soft), "{lost}");
        }
        assert_eq!(Outcome::NotRun("gone".into()).monitored(), Monitored::Failed(Recovery::Hard));
    }

    #[test]
    fn only_zero_is_success() {
        assert!(Outcome::Exited(0).succeeded());
        assert!(
            ![Outcome::Exited(7), Outcome::Exited(190), Outcome::TimedOut].iter().any(Outcome::succeeded)
        );
    }
}
