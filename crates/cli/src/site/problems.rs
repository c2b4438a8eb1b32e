//! Finds the problems of a site that no service reports about itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use coordinatool_alert::Severity;
use coordinatool_cli_common::text::{count, fold};
use coordinatool_web_api::Summary;

use super::certificates::{Certificates, KnownCertificate, SECONDS_PER_DAY, WARNING_PERIOD, date};
use super::instance::{Instance, Kind, State};
use super::web_ui::WebVerdict;
use super::{Group, Site};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    /// `None` for a certificate.
    pub service: Option<Kind>,
    pub severity: Severity,
    pub hosts: Vec<String>,
    pub text: String,
    pub fix: String,
}

impl Problem {
    /// Returns the text, preceded by the hosts.
    pub(crate) fn describe(&self) -> String {
        let hosts: Vec<&str> = self.hosts.iter().map(String::as_str).collect();
        if hosts.is_empty() { self.text.clone() } else { format!("{}: {}", fold(&hosts), self.text) }
    }
}

impl Site {
    /// Returns the problems, most urgent first. If no instance of a group has returned a status, the group is
    /// left out. The callers report such a group in the same way as a local service that is down.
    ///
    /// A problem about which `web_ui` has an alert is left out too.
    pub(crate) fn problems(&self, web_ui: Option<&WebVerdict>, now: SystemTime) -> Vec<Problem> {
        let responding_groups = self.groups().filter(|group| group.status.is_ok());
        let instances = responding_groups.flat_map(|group| &group.instances);
        let observers = self.observers.iter().filter(|observer| !is_judged_by(web_ui, observer));

        let mut problems = of_instances(instances.chain(observers).chain(&self.web));
        if let Some(WebVerdict::Numbers { summary, url }) = web_ui {
            problems.extend(of_summary(summary, url));
        }
        let engines =
            self.policy.iter().filter(|group| !web_ui.is_some_and(|web_ui| web_ui.knows_outage_of(group)));
        problems.extend(engines.filter_map(no_active_engine));
        problems.extend(of_certificates(&self.certificates, now));
        problems.sort_by_key(|problem| problem.severity);
        problems
    }
}

/// The web UI knows whether a server's downtime is planned. But an observer that only this host cannot reach is a
/// problem of this host.
fn is_judged_by(web_ui: Option<&WebVerdict>, observer: &Instance) -> bool {
    let Some(WebVerdict::Full(report)) = web_ui else { return false };
    let Some(server) = report.servers.iter().find(|server| server.name == observer.endpoint.name) else {
        return false;
    };
    !(server.responding && matches!(observer.state, State::Unreachable(_)))
}

fn of_summary(summary: &Summary, url: &str) -> impl Iterator<Item = Problem> {
    let numbers = [
        (Severity::Critical, summary.critical, "critical alert"),
        (Severity::Warning, summary.warning, "warning"),
    ];
    numbers.into_iter().filter(|(_, number, _)| *number > 0).map(move |(severity, number, noun)| Problem {
        service: Some(Kind::WebUi),
        severity,
        hosts: Vec::new(),
        text: format!("the web UI has {}", count(number as u64, noun)),
        fix: format!("open {url}"),
    })
}

/// Returns the problems of unreachable and degraded instances. Hosts with the same cause are reported
/// together. Each problem is only a warning, because the site works without a standby, an observer or the web
/// UI.
fn of_instances<'a>(instances: impl Iterator<Item = &'a Instance>) -> Vec<Problem> {
    let mut hosts_by_cause: BTreeMap<(Kind, String), Vec<String>> = BTreeMap::new();
    for instance in instances {
        let service = instance.kind.label();
        let text = match &instance.state {
            State::Unreachable(cause) => format!("the {service} is unreachable: {cause}"),
            State::Degraded(cause) => format!("the {service} is degraded: {cause}"),
            State::Active | State::Standby | State::Running => continue,
        };
        hosts_by_cause.entry((instance.kind, text)).or_default().push(instance.endpoint.name.clone());
    }

    let problems = hosts_by_cause.into_iter().map(|((kind, text), hosts)| Problem {
        service: Some(kind),
        severity: Severity::Warning,
        hosts,
        text,
        fix: format!("check that the host is up, and run `systemctl status {}` on it", kind.unit()),
    });
    problems.collect()
}

/// Returns a problem if no engine of the group is active. A standby engine does not report this itself: its
/// status has no alerts.
fn no_active_engine(group: &Group) -> Option<Problem> {
    if group.status.is_err() || group.instances.iter().any(|engine| engine.state == State::Active) {
        return None;
    }
    Some(Problem {
        service: Some(Kind::PolicyEngine),
        severity: Severity::Critical,
        hosts: group.instances.iter().map(|engine| engine.endpoint.name.clone()).collect(),
        text: "no policy engine is active, so no rule runs".to_owned(),
        fix: format!("read `journalctl -u {}` on these hosts", Kind::PolicyEngine.unit()),
    })
}

/// Returns the problems of the certificates that have expired or expire soon. Certificates with the same fix
/// and the same severity are reported as one problem, because a site usually issues all its certificates on
/// the same day.
fn of_certificates(certificates: &Certificates, now: SystemTime) -> Vec<Problem> {
    let mut affected: BTreeMap<(Severity, bool), Vec<&KnownCertificate>> = BTreeMap::new();
    for certificate in certificates.known.iter().filter(|one| one.expires < now + WARNING_PERIOD) {
        let severity = if certificate.expires < now { Severity::Critical } else { Severity::Warning };
        affected.entry((severity, certificate.is_authority)).or_default().push(certificate);
    }

    let mut problems = Vec::new();
    for ((severity, is_authority), affected) in affected {
        let Some(first) = affected.iter().min_by_key(|one| one.expires) else { continue };
        let hosts: BTreeSet<&String> = affected.iter().map(|one| &one.host).collect();
        problems.push(Problem {
            service: None,
            severity,
            hosts: hosts.into_iter().cloned().collect(),
            text: describe_expiry(first, now),
            fix: certificates.issuer.how_to_renew(is_authority).to_owned(),
        });
    }

    problems.extend(certificates.list_error.clone().map(|text| Problem {
        service: None,
        severity: Severity::Warning,
        hosts: Vec::new(),
        text,
        fix: "run `ctool setup apply`".to_owned(),
    }));
    problems
}

fn describe_expiry(first: &KnownCertificate, now: SystemTime) -> String {
    let what = if first.is_authority { "the certificate authority" } else { "a certificate" };
    let example = format!("first: {} on {}", first.name, first.host);
    match first.expires.duration_since(now) {
        Ok(left) => {
            let days = count(left.as_secs() / SECONDS_PER_DAY, "day");
            format!("{what} expires on {}, in {days} ({example})", date(first.expires))
        }
        Err(_) => format!("{what} expired on {} ({example})", date(first.expires)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::site::certificates::Issuer;

    #[test]
    fn certificates_with_the_same_fix_and_severity_share_a_problem() {
        let day = |number: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(number * SECONDS_PER_DAY);
        let known =
            [("a1", 129, false), ("a2", 120, false), ("a3", 130, false), ("b", 99, false), ("c", 101, true)]
                .map(|(host, expiry, is_authority)| KnownCertificate {
                    host: host.to_owned(),
                    name: "x.crt".to_owned(),
                    expires: day(expiry),
                    is_authority,
                });
        let certificates = Certificates { issuer: Issuer::Setup, known: known.into(), list_error: None };

        let problems = of_certificates(&certificates, day(100));

        let found: Vec<_> =
            problems.iter().map(|one| (one.severity, one.hosts.join(","), &*one.fix)).collect();
        let [renew, replace] = [false, true].map(|is_authority| Issuer::Setup.how_to_renew(is_authority));
        let expected = [
            (Severity::Critical, "b", renew),
            (Severity::Warning, "a1,a2", renew),
            (Severity::Warning, "c", replace),
        ];
        assert_eq!(found, expected.map(|(severity, hosts, fix)| (severity, hosts.to_owned(), fix)));
    }
}
