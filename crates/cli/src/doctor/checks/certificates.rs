//! Checks the expiry of the certificates on this host.

use std::time::SystemTime;

use coordinatool_cli_common::text::count;

use crate::doctor::facts::{Certificate, Expiry};
use crate::doctor::report::{Check, Finding};
use crate::site::certificates::{Issuer, SECONDS_PER_DAY, WARNING_PERIOD};

/// Returns one finding for each file with a problem, and one common finding for all other files. Returns no
/// findings if this host has no certificates.
pub(super) fn findings(certificates: &[Certificate], issuer: Issuer, now: SystemTime) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut valid = Vec::new();
    for certificate in certificates {
        if let Some(finding) = problem(certificate, issuer, now) {
            findings.push(finding);
        } else if let Expiry::At(time, date) = &certificate.expiry {
            valid.push((time, date, &certificate.path));
        }
    }

    if let Some((_, date, path)) = valid.iter().min() {
        let files = count(valid.len() as u64, "file");
        let detail = format!("{files} on this host; {} expires first, on {date}", path.display());
        findings.push(Check::Certificates.ok(detail));
    }
    findings
}

/// Returns `None` for a certificate that is valid for longer than the warning period.
fn problem(certificate: &Certificate, issuer: Issuer, now: SystemTime) -> Option<Finding> {
    let check = Check::Certificates;
    let file = certificate.path.display();
    let fix = issuer.how_to_renew(certificate.path.ends_with("ca.crt"));
    Some(match &certificate.expiry {
        Expiry::At(time, date) => match time.duration_since(now) {
            Ok(left) if left >= WARNING_PERIOD => return None,
            Ok(left) => {
                let days = count(left.as_secs() / SECONDS_PER_DAY, "day");
                check.warning(format!("{file} expires on {date}, in {days}"), fix)
            }
            Err(_) => check.failed(format!("{file} expired on {date}"), fix),
        },
        Expiry::Unknown(reason) => check.not_checked(
            format!("{file}: {reason}"),
            "run `ctool doctor` as root, or `openssl x509 -noout -enddate -in FILE`",
        ),
        Expiry::Invalid(cause) => {
            check.failed(format!("{file}: {cause}"), "install the certificate again, in PEM format")
        }
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::tests::assert_findings;
    use super::*;
    use crate::doctor::report::Status;

    #[test]
    fn a_certificate_gets_a_warning_30_days_before_it_expires() {
        let day = |number: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(number * SECONDS_PER_DAY);
        let on = |number: u64| Expiry::At(day(number), format!("day {number}"));
        for (files, expected) in [
            (vec![], &[][..]),
            (
                vec![("ca.crt", on(900)), ("a.crt", on(130))],
                &[(Status::Ok, "2 files on this host; a.crt expires first")],
            ),
            (
                vec![("ca.crt", on(900)), ("a.crt", on(129))],
                &[(Status::Warning, "in 29 days"), (Status::Ok, "1 file")],
            ),
            (
                vec![("a.crt", on(99))],
                &[(Status::Failed, "a.crt expired on day 99; run `ctool cert issue --renew")],
            ),
            (vec![("ca.crt", on(99))], &[(Status::Failed, "ctool cert init")]),
            (vec![("a.crt", Expiry::Invalid("not PEM".into()))], &[(Status::Failed, "a.crt: not PEM")]),
            (vec![("a.crt", Expiry::Unknown("denied".into()))], &[(Status::NotChecked, "a.crt: denied")]),
        ] {
            let files: Vec<_> =
                files.into_iter().map(|(path, expiry)| Certificate { path: path.into(), expiry }).collect();
            assert_findings(&findings(&files, Issuer::Cert, day(100)), Check::Certificates, expected);
        }
    }
}
