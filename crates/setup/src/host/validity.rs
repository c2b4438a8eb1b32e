//! Checks the validity periods of the certificates against this host's clock.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinatool_tls::mover::files::certificates;
use coordinatool_tls::pki::peer::Facts as Certificate;
use x509_parser::pem::Pem;

use crate::bundle::{Bundle, File, FileKind};
use crate::compare::Facts;
use crate::report::{Expiry, Obstacle, Report, Warning};

pub(super) fn add_findings(bundle: &Bundle, facts: &Facts, report: &mut Report) {
    let now = SystemTime::now();
    report.first_expiry = first_expiry(bundle);

    // One file is enough, because all have the same cause and the same fix.
    let is_installed_early =
        |file: &&File| facts.files.get(&file.path).is_some_and(|found| is_early(&found.content, now));
    if let Some(file) = certificate_files(bundle).find(|file| is_early(&file.content, now)) {
        report.obstacles.push(Obstacle::CertificateNotValidYet(file.path.clone()));
    } else if let Some(file) = certificate_files(bundle).find(is_installed_early) {
        report.warnings.push(Warning::InstalledCertificateNotValidYet(file.path.clone()));
    }
}

fn certificate_files(bundle: &Bundle) -> impl Iterator<Item = &File> {
    bundle.files.iter().filter(|file| file.kind == FileKind::Certificate)
}

/// Returns whether a certificate in `pem` becomes valid only after `now`.
fn is_early(pem: &str, now: SystemTime) -> bool {
    let start = |block: Pem| {
        let seconds = block.parse_x509().ok()?.validity().not_before.timestamp();
        UNIX_EPOCH.checked_add(Duration::from_secs(seconds.try_into().ok()?))
    };
    Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok).filter_map(start).any(|start| start > now)
}

/// Returns the installed certificate that expires first. The comparison reports missing and damaged files.
fn first_expiry(bundle: &Bundle) -> Option<Expiry> {
    let mut expiries = Vec::new();
    for file in certificate_files(bundle) {
        for certificate in certificates(Path::new(&file.path)).unwrap_or_default() {
            let Ok(facts) = Certificate::parse(&certificate) else { continue };
            let time = facts.until.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            expiries.push(Expiry { path: file.path.clone(), time, date: facts.until_text });
        }
    }
    expiries.into_iter().min_by_key(|expiry| expiry.time)
}

#[cfg(test)]
mod tests {
    use coordinatool_tls::pki::Authority;

    use super::*;

    #[test]
    fn a_new_certificate_is_too_early_for_a_clock_that_is_two_hours_behind() {
        let directory = tempfile::tempdir().unwrap();
        Authority::create(directory.path(), "site").unwrap();
        let pem = std::fs::read_to_string(directory.path().join("ca.crt")).unwrap();

        let minutes_ago = |minutes: u64| SystemTime::now() - Duration::from_secs(60 * minutes);
        assert!(is_early(&pem, minutes_ago(120)));
        assert!(!is_early(&pem, minutes_ago(30)) && !is_early("damaged", minutes_ago(120)));
    }
}
