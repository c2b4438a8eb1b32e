//! Alerts about the registration with the MDTs and about other daemons.

use std::time::{Duration, Instant};

use coordinatool_alert::Severity;
use coordinatool_hsm_api::{AlertKind, HsmAlert, alert};
use coordinatool_lustre::health::Health;
use coordinatool_lustre::tunables::enable_advice;

/// Renewing the registration normally takes milliseconds and is not worth an alert.
const REGISTRATION_GRACE: Duration = Duration::from_secs(5);
/// How long the alert about a refused second daemon stays active. The refused daemon exits, so this daemon
/// cannot find out later whether an administrator has disabled it.
const SECOND_DAEMON_ALERT_DURATION: Duration = Duration::from_secs(3600);

/// Returns the alerts for a missing copytool registration, stopped MDT coordinators, a recently refused
/// second daemon, and a guard against second daemons that is not active. A missing registration without an
/// error is reported only after `REGISTRATION_GRACE`.
pub(super) fn lustre_alerts(health: &Health, fsname: &str, now: Instant) -> Vec<HsmAlert> {
    let mut alerts = Vec::new();

    if let Some(unregistered) = &health.unregistered
        && (unregistered.error.is_some()
            || now.saturating_duration_since(unregistered.since) >= REGISTRATION_GRACE)
    {
        // Without an error, the first attempt to register is still waiting.
        let cause = unregistered.error.as_deref().unwrap_or("an MDT is not responding");
        let text = format!(
            "the daemon is not registered as a copytool, so new requests stay queued on the MDTs: {cause}"
        );
        alerts.push(alert::new(Severity::Critical, AlertKind::NotRegistered, "", text, None));
    }

    for index in &health.stopped_mdts {
        let mdt = format!("{fsname}-MDT{index:04x}");
        let text = format!(
            "the HSM coordinator of {mdt} is stopped and rejects all requests: {}",
            enable_advice(&mdt)
        );
        alerts.push(alert::new(Severity::Critical, AlertKind::CoordinatorStopped, &mdt, text, None));
    }

    if let Some((other, refused_at)) = &health.refused_daemon
        && now.saturating_duration_since(*refused_at) < SECOND_DAEMON_ALERT_DURATION
    {
        let text = format!(
            "{other} tried to serve {fsname} as a second daemon and was refused; disable its systemd \
             unit on that host"
        );
        alerts.push(alert::new(Severity::Warning, AlertKind::SecondDaemon, other.host(), text, None));
    }

    if let Some(cause) = &health.guard_error {
        let text = format!("a second daemon could serve {fsname} without being detected: {cause}");
        alerts.push(alert::new(Severity::Warning, AlertKind::Unguarded, "", text, None));
    }
    alerts
}

#[cfg(test)]
mod tests {
    use coordinatool_lustre::guard::Claim;
    use coordinatool_lustre::health::Unregistered;

    use super::*;

    #[test]
    fn alerts_follow_the_state_and_its_age() {
        let since = Instant::now();
        let unregistered = |error: Option<&str>| Health {
            unregistered: Some(Unregistered { since, error: error.map(str::to_owned) }),
            ..Health::default()
        };
        let refused =
            Health { refused_daemon: Claim::parse("host=hsm2,pid=9").zip(Some(since)), ..Health::default() };
        let cases = [
            (Health::default(), 0, None),
            (unregistered(None), 4, None),
            (unregistered(None), 5, Some(("not_registered", "an MDT is not responding"))),
            (unregistered(Some("ENXIO")), 0, Some(("not_registered", "ENXIO"))),
            (
                Health { stopped_mdts: vec![26], ..Health::default() },
                0,
                Some(("coordinator_stopped", "-P mdt.lus-MDT001a")),
            ),
            (refused.clone(), 3599, Some(("second_daemon", "hsm2 (pid 9)"))),
            (refused, 3600, None),
            (
                Health { guard_error: Some("read-only".into()), ..Health::default() },
                0,
                Some(("unguarded", "read-only")),
            ),
        ];
        for (health, age_s, expected) in cases {
            let alerts = lustre_alerts(&health, "lus", since + Duration::from_secs(age_s));
            match (alerts.as_slice(), expected) {
                ([], None) => {}
                ([alert], Some((kind, text))) => {
                    assert_eq!(alert.kind.name(), kind);
                    assert!(alert.text.contains(text), "{}", alert.text);
                }
                _ => panic!("{health:?} after {age_s} s: {alerts:?}"),
            }
        }
    }
}
