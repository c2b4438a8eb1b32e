//! Pure functions that turn facts into findings.

mod alerts;
mod buckets;
mod certificates;
mod daemon;
mod failover;
#[cfg(feature = "ha")]
mod ha;
mod imperative_recovery;
mod lustre;
mod policy;
pub(super) mod round_trip;
mod site;

use super::facts::lustre::Unreadable;
use super::facts::{Facts, HsmFacts, Service};
use super::report::{Check, Finding};
use crate::site::certificates::Issuer;

/// Returns the findings of all checks except the round trip, in the order in which they are printed.
pub(super) fn all(facts: &Facts) -> Vec<Finding> {
    let mut findings = vec![lustre::version(&facts.version)];
    findings.extend(facts.mount.as_ref().map(lustre::mount));
    findings.extend(facts.hsm.iter().flat_map(|hsm| hsm_findings(hsm, &facts.version)));
    findings.extend(facts.buckets.iter().flat_map(buckets::findings));
    findings.extend(facts.policy_engines.iter().flat_map(policy::findings));

    let listed = facts.site.as_ref().ok().and_then(Option::as_ref);
    let issuer = listed.map_or(Issuer::Cert, |site| site.certificates.issuer);
    let checked_hosts = site::hosts_with_certificate(&facts.certificates, listed);
    for manager in &facts.managers {
        findings.extend(ha::findings(manager, &checked_hosts, issuer, facts.now));
    }
    findings.extend(imperative_recovery::findings(&facts.imperative_recovery));

    findings.extend(site::findings(&facts.site, facts.now));
    findings.extend(certificates::findings(&facts.certificates, issuer, facts.now));
    findings
}

fn hsm_findings(facts: &HsmFacts, version: &Result<String, Unreadable>) -> Vec<Finding> {
    if !uses_hsm(facts) {
        return vec![Check::Hsm.not_checked(
            "found no daemon, no mover and no MDT with HSM enabled",
            "if the site uses HSM, run `ctool doctor --only hsm` on the daemon's host and on each MDS",
        )];
    }
    let mut findings = lustre::mdt_findings(facts, version);
    findings.extend(daemon::findings(facts));
    findings
}

/// Returns whether anything shows that the site uses HSM. On other sites, a stopped HSM coordinator is not a
/// failure.
fn uses_hsm(facts: &HsmFacts) -> bool {
    facts.is_requested || !matches!(facts.daemon, Service::NotInUse) || lustre::is_hsm_configured(facts)
}

#[cfg(not(feature = "ha"))]
mod ha {
    use std::time::SystemTime;

    use crate::doctor::facts::{ManagerStatus, Service};
    use crate::doctor::report::{Check, Finding};
    use crate::site::certificates::Issuer;

    pub(super) fn findings(_: &Service<ManagerStatus>, _: &[&str], _: Issuer, _: SystemTime) -> Vec<Finding> {
        vec![Check::Ha.not_checked(
            "this build of ctool has no HA support",
            "if the site uses HA, run `ctool doctor` on the manager's host, with the ctool that the package \
             installs",
        )]
    }
}

#[cfg(test)]
mod tests {
    use super::alerts::alert_findings;
    use super::*;
    use crate::doctor::facts::lustre::{Mdts, parse_parameters};
    use crate::doctor::report::Status;

    /// Asserts the status of each finding of one check, and a text that its detail or fix contains.
    #[track_caller]
    pub(super) fn assert_findings(findings: &[Finding], check: Check, expected: &[(Status, &str)]) {
        let found: Vec<&Finding> = findings.iter().filter(|finding| finding.check == check).collect();
        let matches = |(finding, (status, text)): (&&Finding, &(Status, &str))| {
            let fix = finding.fix.as_deref().unwrap_or_default();
            let line = format!("{}: {}; {fix}", finding.subjects.join(","), finding.detail);
            finding.status == *status && line.contains(text)
        };
        assert!(
            found.len() == expected.len() && found.iter().zip(expected).all(matches),
            "expected {expected:?}, found {found:#?}"
        );
    }

    /// Returns the facts of a host that has no daemon and is not the MGS, given the output of `lctl
    /// get_param`.
    pub(super) fn hsm_facts(parameters: &str) -> HsmFacts {
        HsmFacts {
            is_requested: false,
            fsname: Some("fs".into()),
            daemon: Service::NotInUse,
            standby: None,
            mdts: Ok(Mdts { local: parse_parameters(parameters), ..Mdts::default() }),
            mgs_logs: Err(Unreadable::NotRootOnMgs),
            has_udev_rule: true,
        }
    }

    #[test]
    fn a_stopped_coordinator_is_a_failure_only_on_a_site_that_uses_hsm() {
        let stopped = || hsm_facts("mdt.fs-MDT0000.hsm_control=stopped");
        let findings = |facts| hsm_findings(&facts, &Ok("2.17.0".into()));
        let unused = findings(stopped());
        assert_eq!(unused.len(), 1);
        assert_findings(&unused, Check::Hsm, &[(Status::NotChecked, "if the site uses HSM")]);
        for facts in [
            HsmFacts { is_requested: true, ..stopped() },
            HsmFacts { daemon: Service::CannotQuery("on hsm1".into()), ..stopped() },
        ] {
            assert_findings(&findings(facts), Check::HsmControl, &[(Status::Failed, "stopped")]);
        }
    }

    #[test]
    fn a_long_list_of_alerts_is_shortened_without_hiding_a_failure() {
        let mut alerts = vec![Check::HaAlerts.warning("minor", ""); 12];
        alerts.push(Check::HaAlerts.failed("major", ""));
        let mut expected = vec![(Status::Failed, "major")];
        expected.extend([(Status::Warning, "minor"); 9]);
        expected.push((Status::Warning, "not shown: 3"));
        assert_findings(&alert_findings(Check::HaAlerts, alerts, "list"), Check::HaAlerts, &expected);
    }
}
