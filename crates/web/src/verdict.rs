//! Judges the health of the site from its alerts. The dashboard, the API and the metrics all show this verdict.

use coordinatool_web_api::{FileSystemHealth, Summary};

use crate::alerts::{Alert, Severity};
use crate::incidents::Incidents;
use crate::site::Site;
use crate::site::checks::{Check, CheckState};

pub(crate) const NOT_POLLED_YET: &str = "the web UI has not polled all servers and services yet";

/// `checks` are those of the file system.
pub(crate) fn health_of(
    file_system: &str,
    checks: &[Check],
    site: &Site,
    incidents: &Incidents,
) -> FileSystemHealth {
    // Planned and then muted incidents are sorted last.
    if let Some(worst) = incidents.open.iter().find(|incident| incident.alerts.affects(file_system)) {
        let is_silenced = worst.alerts.is_muted() || worst.alerts.is_planned();
        return match worst.alerts.severity() {
            _ if is_silenced && unexplained_gap(file_system, site, incidents).is_some() => {
                FileSystemHealth::Unknown
            }
            _ if worst.alerts.is_muted() => FileSystemHealth::Muted,
            _ if worst.alerts.is_planned() => FileSystemHealth::Planned,
            Severity::Critical => FileSystemHealth::Critical,
            Severity::Warning => FileSystemHealth::Warning,
        };
    }

    if why_unknown(checks, site).is_some() {
        FileSystemHealth::Unknown
    } else if stopped_targets(file_system, site) > 0 {
        // A target that an operator has stopped raises no alert, but clients still have to wait for it.
        FileSystemHealth::Stopped
    } else if checks.iter().any(|check| check.state == CheckState::Checked) {
        FileSystemHealth::Healthy
    } else {
        FileSystemHealth::NotChecked
    }
}

/// Returns why data is missing about a host or target that no open alert accounts for.
pub(crate) fn unexplained_gap(file_system: &str, site: &Site, incidents: &Incidents) -> Option<String> {
    let alerts = incidents.open.iter().flat_map(|incident| incident.alerts.iter());
    let explained = alerts
        .filter(|alert| alert.kind.causes_missing_data())
        .flat_map(|alert| std::iter::once(&alert.subject).chain(&alert.targets).map(String::as_str));
    why_unknown(&site.checks_without(file_system, &explained.collect()), site).map(str::to_owned)
}

pub(crate) fn stopped_targets(file_system: &str, site: &Site) -> usize {
    let targets = site.targets.values().filter(|target| target.file_system == file_system);
    targets.filter(|target| site.is_stopped_deliberately(target)).count()
}

pub(crate) fn why_unknown<'a>(checks: &'a [Check], site: &Site) -> Option<&'a str> {
    if !site.is_complete() {
        return Some(NOT_POLLED_YET);
    }
    checks.iter().find_map(|check| match &check.state {
        CheckState::Unknown { reason } => Some(reason.as_str()),
        CheckState::Checked | CheckState::NotSetUp { .. } => None,
    })
}

pub(crate) fn summary(site: &Site, alerts: &[Alert], incidents: &Incidents) -> Summary {
    let count =
        |severity| alerts.iter().filter(|alert| alert.severity == severity && alert.state().counts()).count();
    let is_unknown = |name| health_of(name, &site.checks(name), site, incidents) == FileSystemHealth::Unknown;
    Summary {
        critical: count(Severity::Critical),
        warning: count(Severity::Warning),
        is_partly_unknown: !site.is_complete() || site.file_systems().into_keys().any(is_unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::checks::CheckKind;

    #[test]
    fn only_a_file_system_without_unknown_checks_is_healthy() {
        let check = |state| Check { kind: CheckKind::Storage, state };
        let checked = || check(CheckState::Checked);
        let not_set_up = || check(CheckState::NotSetUp { reason: "no probe".into() });
        let unknown = || check(CheckState::Unknown { reason: "oss1 hangs".into() });

        for (checks, expected) in [
            (vec![checked(), not_set_up()], FileSystemHealth::Healthy),
            (vec![checked(), unknown()], FileSystemHealth::Unknown),
            (vec![not_set_up()], FileSystemHealth::NotChecked),
            (vec![], FileSystemHealth::NotChecked),
        ] {
            assert_eq!(health_of("a", &checks, &Site::default(), &Incidents::default()), expected);
        }
    }
}
