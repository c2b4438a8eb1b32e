//! `ctool setup status`: compares all hosts with the site file and with each other, and tests their services.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinatool_base::error::Result;
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::count;

use super::{open, select_hosts};
use crate::control::Stage;
use crate::control::cross_check::Services;
use crate::control::keys::{Keys, Renewal};
use crate::control::remote::Hosts;
use crate::control::rollout::Rollout;
use crate::options::{SiteAccess, SiteFile};
use crate::output;
use crate::report::{Change, Report, Warning};
use crate::site::{Role, Site};

/// How long before a certificate expires this command warns. The services and `ctool doctor` use the same
/// period.
const WARNING_PERIOD: Duration = Duration::from_secs(30 * 86_400);

/// How much a [`HostFinding`] matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostFindingKind {
    /// The host could not be examined.
    NotExamined,
    /// A part of the site does not work, or puts data at risk.
    Fault,
    /// The administrator has to act, but the site works.
    NeedsAttention,
    /// The finding may be intended.
    Warning,
}

/// A result of the examination of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostFinding {
    /// The host.
    pub host: String,
    /// How much the finding matters.
    pub kind: HostFindingKind,
    /// The problem, usually with its fix.
    pub text: String,
}

pub(super) async fn run(access: &SiteAccess) -> Result {
    let (site, keys) = open(&access.site)?;
    let (selected, _) = select_hosts(access, &site, &keys)?;
    let is_replacing = keys.stage() != Stage::Single;
    let rollout = examine(&site, keys, &selected, &access.ssh_command).await?;
    print(&table(&site, &rollout));

    let findings = findings(&rollout).into_iter();
    let (warnings, problems): (Vec<_>, Vec<_>) =
        findings.partition(|one| one.kind == HostFindingKind::Warning);
    let problems: Vec<_> = problems.into_iter().map(|finding| (finding.host, finding.text)).collect();
    for (hosts, text) in output::by_text(warnings.iter().map(|one| (one.host.as_str(), &one.text))) {
        print_error(&format!("warning: {hosts}: {text}"));
    }
    output::print_problems(&problems);

    if is_replacing {
        print_error("the authority is only partly replaced; finish with `ctool setup replace-authority`");
    }
    if rollout.reports.iter().any(|(_, report)| report.differs_from_site_file()) {
        return Err(
            "some hosts are not in the state that the site file describes; `ctool setup apply` shows and makes the changes".into()
        );
    }
    if is_replacing || !problems.is_empty() { Err("the site needs attention".into()) } else { Ok(()) }
}

/// Examines the hosts like `ctool setup status`, for `ctool doctor`. Returns `None` if setup has never changed a
/// host from the site file `file`.
///
/// # Errors
/// Fails if the site file or the keys cannot be used, for example during another `ctool setup`. Also fails
/// unless `apply` or `renew` has recorded how to reach the hosts.
pub async fn examine_hosts(file: &Path) -> Result<Option<Vec<HostFinding>>> {
    if !file.exists() {
        return Ok(None);
    }
    let (site, keys) = open(&SiteFile { file: file.to_owned() })?;
    if keys.is_new() {
        return Ok(None);
    }
    let selected = keys.hosts(&site);

    // A site that installs bundles may have no ssh access, and each attempt would wait for a timeout.
    let ssh_command =
        keys.ssh_command().ok_or("this version of setup has not changed the hosts over ssh")?.to_owned();
    let rollout = examine(&site, keys, &selected, &ssh_command).await?;

    let mut findings = findings(&rollout);
    for (host, _) in rollout.reports.iter().filter(|(_, report)| report.differs_from_site_file()) {
        let text = "the host differs from the site file; `ctool setup apply` shows and makes the changes";
        findings.push(HostFinding {
            host: host.clone(),
            kind: HostFindingKind::NeedsAttention,
            text: text.to_owned(),
        });
    }
    Ok(Some(findings))
}

async fn examine(site: &Site, mut keys: Keys, selected: &[String], ssh_command: &str) -> Result<Rollout> {
    // Unlock the keys at once, so that a regular check does not make an administrator's `apply` fail.
    let bundles = keys.bundles(site, selected, Renewal::Due)?;
    drop(keys);

    let hosts = Hosts { ssh_command, overwrite: false };
    let mut rollout = Rollout::examine(&hosts, bundles).await?;
    rollout.compare_hosts(&hosts, site, Services::Check).await?;
    Ok(rollout)
}

/// Returns everything except the changes that `apply` would make.
fn findings(rollout: &Rollout) -> Vec<HostFinding> {
    use HostFindingKind::{Fault, NeedsAttention, NotExamined, Warning};

    let mut findings = Vec::new();
    let mut add = |host: &str, kind, text| findings.push(HostFinding { host: host.to_owned(), kind, text });
    for (host, error) in &rollout.errors {
        add(host, NotExamined, error.with_advice());
    }
    for (host, reason) in output::postponed(&rollout.reports) {
        add(&host, NeedsAttention, reason);
    }

    // These come first, because they may be the cause of the faults of other services.
    for (host, report) in &rollout.reports {
        for unit in &report.stopped {
            add(
                host,
                NeedsAttention,
                format!("{unit} has failed or was stopped; see `journalctl -u '{unit}'`"),
            );
        }
    }

    let warning_time = (SystemTime::now() + WARNING_PERIOD).duration_since(UNIX_EPOCH).unwrap_or_default();
    for (host, report) in &rollout.reports {
        for obstacle in &report.obstacles {
            add(host, if obstacle.is_fault() { Fault } else { NeedsAttention }, obstacle.with_advice());
        }
        for warning in &report.warnings {
            add(host, if warning.is_fault() { Fault } else { Warning }, warning.to_string());
        }
        if !report.new_mount_retries.is_empty() {
            let text = "a mount that fails at boot is not repeated, so HSM may stay down after a power cut; \
                        run `ctool setup apply`";
            add(host, Warning, text.to_owned());
        }
        for unit in &report.starting {
            add(
                host,
                NeedsAttention,
                format!("{unit} is still starting, or keeps failing; see `journalctl -u '{unit}'`"),
            );
        }

        if let Some(expiry) =
            report.first_expiry.as_ref().filter(|expiry| expiry.time < warning_time.as_secs())
        {
            let verb = if expiry.path.ends_with("/ca.crt") { "replace-authority" } else { "renew" };
            add(
                host,
                NeedsAttention,
                format!("{} is valid only until {}; run `ctool setup {verb}`", expiry.path, expiry.date),
            );
        }
    }
    findings
}

fn table(site: &Site, rollout: &Rollout) -> String {
    let roles = |host: &str| site.roles(host).map(Role::key).collect::<Vec<_>>().join(",");
    let mut rows = Vec::new();
    for (host, report) in &rollout.reports {
        let date = report.first_expiry.as_ref().map(|expiry| expiry.date.clone()).unwrap_or_default();
        rows.push((host.as_str(), [roles(host), state(report), date]));
    }
    for (host, _) in &rollout.errors {
        rows.push((host.as_str(), [roles(host), "unknown".to_owned(), String::new()]));
    }

    let mut table = Table::new(&["HOSTS", "ROLES", "STATE", "CERTIFICATES UNTIL"]);
    for (hosts, cells) in output::by_text(rows) {
        table.row([hosts].into_iter().chain(cells).collect());
    }
    let mut text = String::new();
    table.print(columns(), &mut text);
    text
}

fn state(report: &Report) -> String {
    let edited_files = report.files.iter().filter(|file| file.change == Change::KeepEdit).count();
    if !report.obstacles.is_empty() {
        "blocked".to_owned()
    } else if !report.stopped.is_empty() {
        "not running".to_owned()
    } else if report.has_changes() {
        "needs apply".to_owned()
    } else if report.has_postponed_start() {
        "cannot start".to_owned()
    } else if !report.starting.is_empty() {
        "not running".to_owned()
    } else if report.warnings.iter().any(Warning::is_fault) {
        "not working".to_owned()
    } else if edited_files > 0 {
        format!("up to date, {} edited", count(edited_files as u64, "file"))
    } else {
        "up to date".to_owned()
    }
}
