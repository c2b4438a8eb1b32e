//! Keeps a purge rule from deleting files that the policy file protects, if the administrator has forgotten the reload.
//! `ctool policy explain` reads that file, and already shows them as exempt.

use std::path::Path;
use std::time::{Duration, SystemTime};

use coordinatool_policy_core::policy::{Policy, Rule};
use coordinatool_policy_core::runner::PendingReload;

use crate::setup;

/// A reload that follows the edit within this time causes no alert.
const RELOAD_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(in crate::service) struct UnloadedProtections {
    /// The mtime and the length of the file when it was last read.
    version: Option<(SystemTime, u64)>,
    protects_more: bool,
}

impl UnloadedProtections {
    pub(in crate::service) fn check(&mut self, path: &Path, loaded: &Policy, rule: &Rule) -> PendingReload {
        let version = path.metadata().and_then(|file| Ok((file.modified()?, file.len()))).ok();
        if version.is_none() || version != self.version {
            *self = match setup::load(path) {
                Ok(file) => Self { version, protects_more: protects_more(&file.policy, loaded, rule) },
                // An invalid file may have new protections too. The next call loads the file again, because the
                // cause can be the name service.
                Err(_) => Self { version: None, protects_more: true },
            };
        }

        if !self.protects_more {
            PendingReload::None
        } else if version.is_some_and(|(mtime, _)| mtime.elapsed().is_ok_and(|age| age <= RELOAD_TIME)) {
            PendingReload::Recent
        } else {
            PendingReload::Overdue(format!(
                "{} has changed exemptions or exclusions, or is invalid, and needs a reload of the engine",
                path.display()
            ))
        }
    }
}

fn protects_more(new: &Policy, loaded: &Policy, rule: &Rule) -> bool {
    let has_new_exemption = new.purge_rules().any(|(new_rule, new_purge)| {
        let old = loaded.purge_rules().find(|(old_rule, _)| old_rule.name == new_rule.name);
        let old_exemptions = old.map_or(&[][..], |(_, old_purge)| &old_purge.exemptions);
        new_purge.exemptions[..] != *old_exemptions
            && new_purge.exemptions.iter().any(|exemption| !old_exemptions.contains(exemption))
    });
    let has_other_unless = new.rules.iter().any(|new| new.name == rule.name && new.unless != rule.unless);
    has_new_exemption || has_other_unless || new.exclude != loaded.exclude
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_protection_makes_the_rule_wait() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |keys: &str| {
            let rules = format!("rules: [{{name: a, action: purge, age: 30d, {keys}}}]");
            std::fs::write(&file, format!("mount: /m\nchangelog_user: cl1\n{rules}")).unwrap();
        };
        write("exemptions: [{when: owner == 5}]");
        let loaded = setup::load(file.path()).unwrap().policy;

        let mut unloaded = UnloadedProtections::default();
        for (keys, must_wait) in [
            ("exemptions: [{when: owner == 5}]", false),
            ("exemptions: [{when: owner == 5}, {when: owner == 6}]", true),
            ("notice: 3d", false),
            ("unless: owner == 7", true),
            ("no such key: 1", true),
            ("notice: 4d", false),
        ] {
            write(keys);
            let expected = if must_wait { PendingReload::Recent } else { PendingReload::None };
            assert_eq!(unloaded.check(file.path(), &loaded, &loaded.rules[0]), expected, "{keys}");
        }

        write("unless: owner == 7");
        file.as_file().set_modified(SystemTime::now() - 2 * RELOAD_TIME).unwrap();
        for path in [file.path(), &file.path().with_extension("moved")] {
            let pending = UnloadedProtections::default().check(path, &loaded, &loaded.rules[0]);
            assert!(matches!(pending, PendingReload::Overdue(_)));
        }
    }
}
