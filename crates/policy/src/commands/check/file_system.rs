//! Compares a valid policy file with the mounted file system.

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::config::{ChangelogUser, Config};
use coordinatool_policy_core::documents;
use coordinatool_policy_core::documents::Cursor;
use coordinatool_policy_core::policy::Action;
use coordinatool_policy_core::ports::{FileSystem, Result};
use coordinatool_policy_core::protections;
use coordinatool_policy_lustre::{Lustre, Prober};

use super::Findings;
use super::mdt_parameters::MdtParameters;
use crate::setup;

/// `is_draft` is true for a file that was named on the command line. It may be meant for another host.
pub(super) fn check(config: &Config, is_draft: bool, findings: &mut Findings<'_>) {
    let lustre = match setup::open_lustre(config) {
        Ok(lustre) => lustre,
        Err(error) if is_draft => {
            return findings.unchecked.push(format!("the paths, pools and MDTs: {error}"));
        }
        Err(error) => return findings.error("mount", format!("mount: {error}")),
    };
    if let Err(error) = check_mounted(config, &lustre, is_draft, findings) {
        findings.error("mount", format!("mount: {error}"));
    }
}

/// Reports the conditions in `exclude` and `unless` that can match no file, and checks the MDTs.
fn check_mounted(
    config: &Config,
    lustre: &Lustre,
    is_draft: bool,
    findings: &mut Findings<'_>,
) -> Result<()> {
    check_osts_to_empty(config, lustre, findings)?;

    // A mistyped path or pool in `exclude` or `unless` would silently protect no file.
    for protection in protections::find_empty(&config.policy, lustre)? {
        let key_in_file = protection.rule.as_deref().unwrap_or("exclude");
        findings.error(key_in_file, protection.to_string());
    }

    super::access_times::check(config, lustre, findings)?;

    // A draft is valid even if the MDTs are not prepared for it yet. Scripts check a file before they do that.
    let errors_of_file = findings.errors.len();
    check_mdts(config, lustre, findings)?;
    if is_draft {
        let errors_of_mdts = findings.errors.split_off(errors_of_file);
        findings.warnings.extend(errors_of_mdts);
    }
    Ok(())
}

/// Checks the changelog user and the parameters of each MDT. For an MDT on another host, the parameters are reported
/// as unchecked, and the changelog is tested by creating and deleting a few files.
fn check_mdts(config: &Config, lustre: &Lustre, findings: &mut Findings<'_>) -> Result<()> {
    let mut remote_mdts = Vec::new();
    for mdt in lustre.mdts()? {
        let name = lustre.mdt_name(mdt);

        // The cursor shows how far the engine has read this changelog. It is empty before the first start.
        let cursor = load_cursor(config, lustre, mdt);
        check_changelog_user(config, &cursor, mdt, &name, findings);

        // The MDT's parameters can be read only on its server.
        match MdtParameters::read(&name) {
            Ok(Some(parameters)) => parameters.check(config, mdt, &name, findings),
            Ok(None) => {
                // From a client, test the changelog instead by changing a file and looking for the records.
                if config.changelog_user.of(mdt).is_some() {
                    probe_changelog(lustre, &cursor, mdt, findings);
                }
                remote_mdts.push(name);
            }
            // The MDT may be stuck, so the test with a file could block too.
            Err(timeout) => findings.unchecked.push(format!("the parameters of {name}: {timeout}")),
        }
    }

    if !remote_mdts.is_empty() {
        findings.unchecked.push(format!(
            "the parameters of {}, which only an MDS can read; verify changelog_users, changelog_mask, \
             migrate_hsm_allowed and hsm.remove_archive_on_last_unlink there, as docs/policy/lustre.md \
             describes",
            remote_mdts.join(", ")
        ));
    }
    Ok(())
}

/// With a mistyped index, a rule would complete at once, as if the OST were empty.
fn check_osts_to_empty(config: &Config, lustre: &Lustre, findings: &mut Findings<'_>) -> Result<()> {
    for rule in &config.policy.rules {
        let Action::Evacuate { osts: leaving, .. } = &rule.action else { continue };
        let osts = lustre.osts()?;
        for index in leaving {
            if !osts.iter().any(|ost| ost.index == *index) {
                findings.warning(&rule.name, format!("from_osts: the file system has no OST {}", index.0));
            }
        }
        if osts.iter().all(|ost| leaving.contains(&ost.index)) {
            findings.warning(&rule.name, "from_osts: no OST remains to take the files".to_owned());
        }
    }
    Ok(())
}

/// A client cannot list the changelog users, but the index shows whether the MDT has rejected this one.
fn check_changelog_user(
    config: &Config,
    cursor: &Cursor,
    mdt: MdtIndex,
    name: &str,
    findings: &mut Findings<'_>,
) {
    if config.changelog_user == ChangelogUser::None {
        return;
    }
    let user = match setup::changelog_user(config, mdt) {
        Ok(user) => user,
        Err(error) => return findings.error("changelog_user", error.to_string()),
    };

    if cursor.user == user && cursor.user_lost {
        let message = format!(
            "changelog_user: {name} has rejected the changelog user {user}; see `ctool policy status`"
        );
        findings.error("changelog_user", message);
    }
}

/// There is no index before the first start of the engine.
fn load_cursor(config: &Config, lustre: &Lustre, mdt: MdtIndex) -> Cursor {
    let Ok(index) = setup::open_index(config, lustre) else { return Cursor::default() };
    documents::load(&index, &Cursor::key(mdt)).unwrap_or_default()
}

fn probe_changelog(lustre: &Lustre, cursor: &Cursor, mdt: MdtIndex, findings: &mut Findings<'_>) {
    let from = cursor.position.map_or(0, |position| position.index);
    match lustre.probe_changelog(mdt, from, Prober::Command) {
        Ok(None) => {}
        Ok(Some(fault)) => findings.error("changelog_user", format!("changelog_user: {fault}")),
        Err(error) => findings.unchecked.push(error.to_string()),
    }
}
