//! Checks the parameters of an MDT on which the policy depends. `lctl` can read them only on the MDT's
//! server.

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::probe::{ChangelogFault, MissingRecords};
use coordinatool_policy_core::config::Config;
use coordinatool_policy_core::policy::{Action, MdtSetting};

use super::Findings;
use super::lctl::{LctlTimeout, get_param};

/// The types of changelog records without which the index or the paths of deleted files become wrong.
const NEEDED_RECORDS: [&str; 15] = [
    "CREAT", "MKDIR", "HLINK", "SLINK", "UNLNK", "RMDIR", "RENME", "CLOSE", "LYOUT", "TRUNC", "SATTR",
    "XATTR", "HSM", "CTIME", "MIGRT",
];

/// The texts that `lctl` prints. A parameter that this version of Lustre lacks is `None`.
#[derive(Debug, Default)]
pub(super) struct MdtParameters {
    remove_archive_on_last_unlink: String,
    migrate_hsm_allowed: Option<String>,
    changelog_users: Option<String>,
    changelog_mask: Option<String>,
}

impl MdtParameters {
    /// Returns `None` if the MDT is not on this host.
    pub(super) fn read(mdt: &str) -> Result<Option<Self>, LctlTimeout> {
        let Some(remove_archive_on_last_unlink) =
            get_param(&format!("mdt.{mdt}.hsm.remove_archive_on_last_unlink"))?
        else {
            return Ok(None);
        };

        // From Lustre 2.15, the first parameter includes the masks of single users.
        let changelog_mask = match get_param(&format!("mdd.{mdt}.changelog_current_mask"))? {
            Some(mask) => Some(mask),
            None => get_param(&format!("mdd.{mdt}.changelog_mask"))?,
        };
        Ok(Some(Self {
            remove_archive_on_last_unlink,
            migrate_hsm_allowed: get_param(&format!("mdt.{mdt}.migrate_hsm_allowed"))?,
            changelog_users: get_param(&format!("mdd.{mdt}.changelog_users"))?,
            changelog_mask,
        }))
    }

    /// Adds an error to `findings` for each parameter that conflicts with the policy. The changelog is
    /// checked only if the policy has a user for this MDT, and its mask is skipped if that user is not
    /// registered. `name` is the MDT's full name, such as `lustre-MDT0000`.
    pub(super) fn check(&self, config: &Config, mdt: MdtIndex, name: &str, findings: &mut Findings<'_>) {
        // With `remove_archive_on_last_unlink`, the MDT removes a copy as soon as its file is deleted,
        // regardless of the `grace` of a remove rule.
        let has_grace_period =
            config.policy.rules.iter().any(|rule| matches!(rule.action, Action::Remove { .. }));
        if has_grace_period && is_set(&self.remove_archive_on_last_unlink) {
            let message = format!(
                "`grace` has no effect: {name} removes each copy when its file is deleted, so nothing can \
                 be undeleted; run `lctl set_param -P mdt.{name}.hsm.remove_archive_on_last_unlink=0` on \
                 the MGS"
            );
            findings.error("grace", message);
        }

        // A file that moves to another MDT gets a new FID. The engine must not take that for a deletion.
        if self.migrate_hsm_allowed.as_deref().is_some_and(is_set)
            && config.policy.migrate_hsm_allowed != MdtSetting::On
        {
            let message = format!(
                "{name} lets archived files move to another MDT, which can look like a deletion; set \
                 `migrate_hsm_allowed: true` in the policy file"
            );
            findings.error("migrate_hsm_allowed", message);
        }

        let Some(user) = config.changelog_user.of(mdt) else { return };
        if self.changelog_users.as_deref().is_some_and(|users| !lists_user(users, user)) {
            let message = format!(
                "changelog_user: {name} has no user {user}; run `lctl --device {name} changelog_register`"
            );
            findings.error("changelog_user", message);
            // Do not check the changelog mask. Without a registered user, the mask shows only MARK.
            // Registering a user adds the default record types.
            return;
        }

        let missing = self.changelog_mask.as_deref().map(missing_records).unwrap_or_default();
        if !missing.is_empty() {
            let fault = ChangelogFault { mdt: name.to_owned(), missing: MissingRecords::Types(missing) };
            findings.error("changelog_user", format!("changelog_user: {fault}"));
        }
    }
}

fn is_set(value: &str) -> bool {
    value.trim() == "1"
}

/// Each user has a line that starts with `cl1` or `cl1-NAME`.
fn lists_user(users: &str, user: &str) -> bool {
    users.lines().any(|line| line.split([' ', '\t', '-']).next() == Some(user))
}

fn missing_records(mask: &str) -> Vec<String> {
    let present: Vec<_> = mask.split([' ', ',', '\n']).collect();
    NEEDED_RECORDS.into_iter().filter(|needed| !present.contains(needed)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use coordinatool_policy_core::config::{self, NoAccounts};

    use super::*;

    fn errors(parameters: &MdtParameters) -> usize {
        let text = "mount: /mnt\nchangelog_user: cl1\nrules: [{name: expire, action: remove, grace: 30d}]";
        let config = config::parse(text, &NoAccounts).unwrap().config;
        let mut findings = Findings::default();
        parameters.check(&config, MdtIndex(0), "fs-MDT0000", &mut findings);
        findings.errors.len()
    }

    #[test]
    fn each_parameter_that_defeats_the_policy_is_an_error() {
        let good = MdtParameters {
            remove_archive_on_last_unlink: "0\n".to_owned(),
            migrate_hsm_allowed: Some("0\n".to_owned()),
            changelog_users: Some("current_index: 9\nID index (idle) mask\ncl1-policy 8 (3)\n".to_owned()),
            changelog_mask: Some(format!("MARK {}\n", NEEDED_RECORDS.join(" "))),
        };
        assert_eq!(errors(&good), 0);

        let bad = MdtParameters {
            remove_archive_on_last_unlink: "1\n".to_owned(),
            migrate_hsm_allowed: Some("1\n".to_owned()),
            changelog_users: good.changelog_users,
            changelog_mask: good.changelog_mask.map(|mask| mask.replace("RENME ", "")),
        };
        assert_eq!(errors(&bad), 3);

        // Only the missing user is reported, not the mask that follows from it.
        let without_user = MdtParameters {
            changelog_users: Some("current_index: 9\nID index (idle) mask\ncl12 8 (3)\n".to_owned()),
            changelog_mask: Some("MARK \n".to_owned()),
            ..MdtParameters::default()
        };
        assert_eq!(errors(&without_user), 1);
    }
}
