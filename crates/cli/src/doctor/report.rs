//! Findings, their text and JSON output, and the exit code.

use std::fmt::{self, Write as _};
use std::process::ExitCode;

use coordinatool_cli_common::text::{count, fold};
use serde::Serialize;

use crate::nagios::State;

const STATUS_WIDTH: usize = 13;
const CHECK_WIDTH: usize = 24;

/// The result of a check. The names in JSON are a stable interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
    Ok,
    /// The site works now, but is at risk or degraded.
    Warning,
    Failed,
    /// The check cannot be made from this host or by this user.
    NotChecked,
}

impl Status {
    fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Failed => "failed",
            Self::NotChecked => "not checked",
        }
    }
}

/// Identifies a check. The names in JSON are a stable interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(not(feature = "ha"), allow(dead_code, reason = "the HA checks are not built"))]
pub(super) enum Check {
    LustreVersion,
    Mount,
    /// Replaces all HSM checks in the report if this host shows no sign of HSM.
    Hsm,
    HsmControl,
    HsmControlPersistent,
    MaxRequests,
    MaxRequestsPersistent,
    Copytools,
    Daemon,
    Failover,
    Store,
    Movers,
    HsmAlerts,
    S3Destinations,
    PolicyEngine,
    PolicyAlerts,
    /// Replaces all HA checks in the report if this host shows no sign of HA.
    Ha,
    Manager,
    Agents,
    FenceDevices,
    HaAlerts,
    ImperativeRecovery,
    /// The daemons, engines and managers in `services.conf`.
    Services,
    Observers,
    WebUi,
    Certificates,
    /// The hosts in the site file of `ctool setup`.
    Hosts,
    RoundTrip,
    Cleanup,
}

impl Check {
    /// Returns the name of the check in the text report.
    fn label(self) -> &'static str {
        match self {
            Self::LustreVersion => "Lustre version",
            Self::Mount => "client mount",

            Self::Hsm => "HSM",
            Self::HsmControl => "hsm_control",
            Self::HsmControlPersistent => "hsm_control persistent",
            Self::MaxRequests => "max_requests",
            Self::MaxRequestsPersistent => "max_requests persistent",
            Self::Copytools => "other copytools",
            Self::Daemon => "daemon",
            Self::Failover => "failover",
            Self::Store => "store",
            Self::Movers => "movers",
            Self::HsmAlerts => "HSM alerts",
            Self::S3Destinations => "S3 destinations",

            Self::PolicyEngine => "policy engine",
            Self::PolicyAlerts => "policy alerts",

            Self::Ha => "HA",
            Self::Manager => "HA manager",
            Self::Agents => "HA agents",
            Self::FenceDevices => "fence devices",
            Self::HaAlerts => "HA alerts",
            Self::ImperativeRecovery => "imperative recovery",

            Self::Services => "services",
            Self::Observers => "observers",
            Self::WebUi => "web UI",

            Self::Certificates => "certificates",
            Self::Hosts => "hosts",
            Self::RoundTrip => "round trip",
            Self::Cleanup => "round trip cleanup",
        }
    }

    pub(super) fn ok(self, detail: impl Into<String>) -> Finding {
        Finding { check: self, status: Status::Ok, subjects: Vec::new(), detail: detail.into(), fix: None }
    }

    pub(super) fn warning(self, detail: impl Into<String>, fix: impl Into<String>) -> Finding {
        self.finding(Status::Warning, detail, fix)
    }

    pub(super) fn failed(self, detail: impl Into<String>, fix: impl Into<String>) -> Finding {
        self.finding(Status::Failed, detail, fix)
    }

    /// Returns a finding for a check that cannot be made here. `how` tells the user where and how to make it.
    pub(super) fn not_checked(self, reason: impl Into<String>, how: impl Into<String>) -> Finding {
        self.finding(Status::NotChecked, reason, how)
    }

    pub(super) fn finding(
        self,
        status: Status,
        detail: impl Into<String>,
        fix: impl Into<String>,
    ) -> Finding {
        Finding { status, fix: Some(fix.into()), ..self.ok(detail) }
    }
}

/// One line of the report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    pub check: Check,
    pub status: Status,
    /// The MDTs, hosts or files that the finding applies to. Empty if it applies to the whole site.
    pub subjects: Vec<String>,
    pub detail: String,
    /// The next step for the administrator. Only [`Status::Ok`] has none.
    pub fix: Option<String>,
}

impl Finding {
    pub(super) fn with_subject(mut self, subject: impl Into<String>) -> Self {
        self.subjects.push(subject.into());
        self
    }

    fn describe(&self) -> String {
        let subjects: Vec<&str> = self.subjects.iter().map(String::as_str).collect();
        match subjects.as_slice() {
            [] => self.detail.clone(),
            subjects => format!("{}: {}", fold(subjects), self.detail),
        }
    }
}

/// Joins findings that differ only in their subjects, so that a hundred healthy hosts take one line.
pub(super) fn merge_equal_findings(findings: impl IntoIterator<Item = Finding>) -> Vec<Finding> {
    let mut merged: Vec<Finding> = Vec::new();
    for finding in findings {
        let key = (finding.check, finding.status, &finding.detail, &finding.fix);
        match merged.iter_mut().find(|old| (old.check, old.status, &old.detail, &old.fix) == key) {
            Some(old) => old.subjects.extend(finding.subjects),
            None => merged.push(finding),
        }
    }
    merged
}

/// Formats findings as one line each, followed by an indented line with the fix.
pub(super) fn lines(findings: &[Finding]) -> String {
    // Details quote other programs, whose output must not break the line or control the terminal.
    let printable = |text: &str| text.replace(char::is_control, " ");
    let mut text = String::new();
    for finding in findings {
        let detail = finding.describe();
        let status = finding.status.label();
        let check = finding.check.label();
        let _ = writeln!(text, "{status:STATUS_WIDTH$}{check:CHECK_WIDTH$} {}", printable(&detail));
        if let Some(fix) = &finding.fix {
            let label = if finding.status == Status::NotChecked { "to check" } else { "fix" };
            let _ = writeln!(text, "{:STATUS_WIDTH$}  {label}: {}", "", printable(fix));
        }
    }
    text
}

/// The output of `--json`.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    findings: Vec<Finding>,
    pub summary: Summary,
}

impl Report {
    pub(super) fn new(findings: Vec<Finding>) -> Self {
        let with = |status| findings.iter().filter(|finding| finding.status == status).count() as u64;
        let summary = Summary {
            ok: with(Status::Ok),
            warning: with(Status::Warning),
            failed: with(Status::Failed),
            not_checked: with(Status::NotChecked),
        };
        Self { findings, summary }
    }

    /// `strict` ignores hosts that could not be examined. That check needs ssh access, which a script for version
    /// 1.0.0 did not need.
    pub(super) fn exit(&self, strict: bool) -> Exit {
        let lacks_access =
            |finding: &&Finding| finding.check == Check::Hosts && finding.status == Status::NotChecked;
        let not_checked = self.summary.not_checked - self.findings.iter().filter(lacks_access).count() as u64;
        Summary { not_checked, ..self.summary }.exit(strict)
    }

    /// Returns the problems for a monitoring system. No host can make all checks, so a check that was not
    /// made is a problem only if the state of the whole site is then unknown.
    pub(super) fn problems(&self) -> Vec<(State, String)> {
        let mut problems = Vec::new();
        for finding in &self.findings {
            let state = match finding.status {
                Status::Failed => State::Critical,
                Status::Warning => State::Warning,
                Status::NotChecked if finding.check == Check::Services => State::Unknown,
                Status::NotChecked | Status::Ok => continue,
            };
            problems.push((state, format!("{}: {}", finding.check.label(), finding.describe())));
        }

        if problems.is_empty() && self.summary.ok == 0 {
            problems.push((State::Unknown, "no check can be made on this host".to_owned()));
        }
        problems
    }
}

/// The number of findings with each status.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Summary {
    ok: u64,
    warning: u64,
    failed: u64,
    not_checked: u64,
}

impl Summary {
    fn exit(self, strict: bool) -> Exit {
        if self.failed > 0 {
            Exit::Failed
        } else if self.ok + self.warning == 0 || (strict && self.warning + self.not_checked > 0) {
            Exit::Inconclusive
        } else {
            Exit::NoFailure
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ok, warning, failed, not_checked } = *self;
        write!(f, "{ok} ok, {}, {failed} failed, {not_checked} not checked", count(warning, "warning"))
    }
}

/// The exit codes, as documented in the help text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exit {
    NoFailure = 0,
    Failed = 1,
    Usage = 2,
    Inconclusive = 3,
    Interrupted = 130,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_was_not_made_never_counts_as_passed() {
        use Exit::{Failed, Inconclusive, NoFailure};
        for (statuses, normal, strict) in [
            (&[Status::Ok][..], NoFailure, NoFailure),
            (&[Status::Ok, Status::Warning], NoFailure, Inconclusive),
            (&[Status::Ok, Status::NotChecked], NoFailure, Inconclusive),
            (&[Status::NotChecked], Inconclusive, Inconclusive),
            (&[Status::Ok, Status::NotChecked, Status::Failed], Failed, Failed),
        ] {
            let findings = statuses.iter().map(|status| Check::Daemon.finding(*status, "", ""));
            let summary = Report::new(findings.collect()).summary;
            assert_eq!((summary.exit(false), summary.exit(true)), (normal, strict), "{statuses:?}");
        }
    }

    #[test]
    fn strict_needs_no_ssh_access() {
        let exit =
            |check: Check| Report::new(vec![Check::Daemon.ok(""), check.not_checked("", "")]).exit(true);
        assert_eq!((exit(Check::Hosts), exit(Check::Store)), (Exit::NoFailure, Exit::Inconclusive));
    }

    #[test]
    fn equal_findings_share_one_printable_line() {
        let findings = merge_equal_findings([
            Check::Agents.ok("connected").with_subject("oss1"),
            Check::Agents.failed("lost\n\x1b[31m", "boot it").with_subject("oss2"),
            Check::Agents.ok("connected").with_subject("oss3"),
            Check::Store.not_checked("no daemon", "run it there"),
        ]);
        let expected = [
            "ok           HA agents                oss[1,3]: connected",
            "failed       HA agents                oss2: lost  [31m",
            "               fix: boot it",
            "not checked  store                    no daemon",
            "               to check: run it there",
        ];
        assert_eq!(lines(&findings).lines().collect::<Vec<_>>(), expected);
    }
}
