//! The colors of badges. Red is only available through an alert, so no page can show a fault in red that the
//! dashboard, `ctool status` and Prometheus do not report as critical.

use super::View;
use crate::alerts::Severity;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Ok,
    Plain,
    Warning,
    /// A failure in the past, such as that of a command. It says nothing about the present health.
    Failed,
    Critical(HasAlert),
}

/// Only this module can create the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HasAlert(());

impl Tone {
    /// Returns the tone for an alert or an incident.
    pub(crate) fn of_alert(severity: Severity) -> Self {
        match severity {
            Severity::Critical => Self::Critical(HasAlert(())),
            Severity::Warning => Self::Warning,
        }
    }

    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Plain => "plain",
            Self::Warning => "warning",
            Self::Failed => "failed",
            Self::Critical(_) => "critical",
        }
    }
}

impl View<'_> {
    /// Returns the tone for a present fault of a target, a server, a resource group, or the HSM of a file system.
    pub(crate) fn fault_tone(&self, object: &str) -> Tone {
        let mut counting =
            self.alerts.iter().filter(|alert| alert.severity == Severity::Critical && alert.state().counts());
        let is_critical = counting.any(|alert| {
            alert.subject == object
                || alert.targets.contains(object)
                || alert.servers.first().is_some_and(|first| first == object)
        });
        Tone::of_alert(if is_critical { Severity::Critical } else { Severity::Warning })
    }
}
