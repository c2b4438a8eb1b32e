//! Checks the services in `services.conf`, and the certificates on their hosts.

use std::time::SystemTime;

use coordinatool_alert::Severity;
use coordinatool_base::error::Result;

use crate::doctor::facts::Certificate;
use crate::doctor::report::{Check, Finding, Status, merge_equal_findings};
use crate::site::Site;
use crate::site::instance::{Instance, Kind, State};
use crate::site::problems::Problem;

pub(super) fn findings(site: &Result<Option<Site>>, now: SystemTime) -> Vec<Finding> {
    let site = match site {
        Ok(Some(site)) => site,
        Ok(None) => return Vec::new(),
        Err(error) => {
            let how = "correct the list of services or the client certificate, or run `ctool doctor` as root";
            return vec![Check::Services.not_checked(error.to_string(), how)];
        }
    };

    // The doctor checks the setup, whatever the web UI has muted.
    let problems = site.problems(None, now);
    let mut findings = merge_equal_findings(site.instances().filter_map(healthy_instance));
    findings.extend(problems.iter().map(from_problem));
    if problems.iter().all(|problem| problem.service.is_some()) {
        findings.extend(site.certificates.describe_first_expiry().map(|text| Check::Certificates.ok(text)));
    }
    findings
}

fn check_of(service: Option<Kind>) -> Check {
    match service {
        None => Check::Certificates,
        Some(Kind::Observer) => Check::Observers,
        Some(Kind::WebUi) => Check::WebUi,
        Some(_) => Check::Services,
    }
}

fn healthy_instance(instance: &Instance) -> Option<Finding> {
    let service = instance.kind.label();
    let detail = match instance.state {
        State::Active => format!("the {service} is active"),
        State::Standby => format!("the {service} is a standby"),
        State::Running => "responds".to_owned(),
        State::Degraded(_) | State::Unreachable(_) => return None,
    };
    Some(check_of(Some(instance.kind)).ok(detail).with_subject(&instance.endpoint.name))
}

fn from_problem(problem: &Problem) -> Finding {
    let status = if problem.severity == Severity::Critical { Status::Failed } else { Status::Warning };
    let finding = check_of(problem.service).finding(status, &problem.text, &problem.fix);
    Finding { subjects: problem.hosts.clone(), ..finding }
}

/// Returns the hosts for which the doctor knows a certificate. A local one is in the file `HOST.crt`.
pub(super) fn hosts_with_certificate<'a>(local: &'a [Certificate], site: Option<&'a Site>) -> Vec<&'a str> {
    let mut hosts: Vec<&str> = local.iter().filter_map(|one| one.path.file_stem()?.to_str()).collect();
    hosts.extend(site.iter().flat_map(|site| &site.certificates.known).map(|one| one.host.as_str()));
    hosts
}
