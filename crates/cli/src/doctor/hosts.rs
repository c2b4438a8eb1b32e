//! Examines the hosts of a site that `ctool setup` manages, if this host has the site file.

use coordinatool_cli_common::services;
use coordinatool_setup::{HostFinding, HostFindingKind, examine_hosts};

use super::report::{Check, Finding, Status, merge_equal_findings};
use crate::options::doctor::{DoctorOptions, Part};
use crate::site::is_bypassed;

const SITE_FILE: &str = "site.yaml";
const FIX: &str = "`ctool setup status` shows the state of each host";

/// Logs in to all hosts with ssh. Returns nothing if the options select only a part of the site.
pub(super) async fn findings(options: &DoctorOptions) -> Vec<Finding> {
    let is_whole_site = options.includes(Part::Hsm) && options.includes(Part::Ha);
    if !is_whole_site || is_bypassed(&options.daemon, &options.policy, options.ha_socket.as_ref()) {
        return Vec::new();
    }

    match examine_hosts(&services::path().with_file_name(SITE_FILE)).await {
        Ok(None) => Vec::new(),
        Ok(Some(found)) if found.is_empty() => {
            vec![Check::Hosts.ok("all match the site file and each other")]
        }
        Ok(Some(found)) => merge_equal_findings(found.into_iter().map(finding)),
        Err(error) => vec![Check::Hosts.not_checked(error.to_string(), "run `ctool setup status` as root")],
    }
}

fn finding(HostFinding { host, kind, text }: HostFinding) -> Finding {
    let status = match kind {
        HostFindingKind::NotExamined => Status::NotChecked,
        HostFindingKind::Fault => Status::Failed,
        HostFindingKind::NeedsAttention | HostFindingKind::Warning => Status::Warning,
    };
    Check::Hosts.finding(status, text, FIX).with_subject(&host)
}
