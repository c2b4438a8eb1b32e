//! Configuration keys for priorities and fair share.

use std::collections::BTreeMap;

use coordinatool_base::config::parse_number;
use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_config::defaults;
use coordinatool_config::keys::{PriorityKey, SchedulingKey};
use coordinatool_hsm_core::HsmConfig;
use coordinatool_hsm_core::config::{Priorities, Priority, ShareBy};

use super::ValueError;
use super::values::hint_prefix;

/// Largest accepted `share_weight`.
const MAX_WEIGHT: u64 = 1000;

/// The scheduling keys parsed so far.
#[derive(Debug)]
pub(super) struct Scheduling {
    on: bool,
    priorities: Priorities,
    /// The last key seen that has no effect without `priorities on`.
    needs_priorities: Option<&'static str>,
    fair_share: Option<ShareBy>,
    weights: BTreeMap<String, u32>,
    full: Option<u8>,
}

impl Default for Scheduling {
    fn default() -> Self {
        Self {
            on: defaults::priorities(),
            priorities: Priorities {
                restore: defaults::ageing_restore_ms(),
                bulk: defaults::ageing_bulk_ms(),
                blocked_without_data: defaults::blocked_without_data(),
                bulk_restores: defaults::bulk_restores(),
                ..Priorities::default()
            },
            needs_priorities: None,
            fair_share: None,
            weights: BTreeMap::new(),
            full: None,
        }
    }
}

impl Scheduling {
    pub(super) fn set(&mut self, key: SchedulingKey) -> Result<(), ValueError> {
        match key {
            SchedulingKey::Priorities(is_on) => self.on = is_on,
            SchedulingKey::FairShare(value) => self.fair_share = fair_share(&value)?,
            SchedulingKey::ShareWeight(value) => self.share_weight(&value)?,
            SchedulingKey::ArchivesFirstWhenFull(percent) => self.full = Some(percent),
        }
        Ok(())
    }

    /// `name` is the key's name, for the warning if priorities are off.
    pub(super) fn set_priority_key(
        &mut self,
        key: PriorityKey,
        name: &'static str,
    ) -> Result<(), ValueError> {
        match key {
            PriorityKey::AgeingRestore(time) => self.priorities.restore = time,
            PriorityKey::AgeingBulk(time) => self.priorities.bulk = time,
            PriorityKey::BlockedWithoutData(is_on) => self.priorities.blocked_without_data = is_on,
            PriorityKey::BulkRestores(count) => self.priorities.bulk_restores = count,
            PriorityKey::BulkHint(hint) => self.bulk_hint(&hint)?,
            PriorityKey::Weight(value) => self.priority_weight(&value)?,
        }
        self.needs_priorities = Some(name);
        Ok(())
    }

    /// Applies the settings to `hsm`, and returns warnings about keys that have no effect.
    pub(super) fn finish(self, hsm: &mut HsmConfig) -> Vec<String> {
        let mut warnings = Vec::new();
        if !self.on
            && let Some(key) = self.needs_priorities
        {
            warnings.push(format!("{key} is ignored: it has no effect without `priorities on`"));
        }
        if self.on && self.priorities.bulk_restores > 0 && self.fair_share.is_none() {
            warnings.push(
                "bulk_restores is ignored: it counts the restores of each fair-share owner, so it has no \
                 effect without fair_share"
                    .to_owned(),
            );
        }
        if !self.weights.is_empty() && self.fair_share.is_none() {
            warnings.push("share_weight is ignored: it has no effect without fair_share".to_owned());
        }

        hsm.priorities = self.on.then_some(self.priorities);
        hsm.fair_share = self.fair_share;
        hsm.share_weights = self.weights;
        hsm.archives_first_when_full = self.full;
        warnings
    }

    fn bulk_hint(&mut self, value: &str) -> Result<(), ValueError> {
        if value.contains(',') || value.starts_with('=') {
            let expected = "NAME=VALUE, or a single word of a request's data";
            return Err(ValueError::NotAHint { value: value.to_owned(), expected });
        }
        self.priorities.bulk_hint = Some(value.to_owned());
        Ok(())
    }

    fn priority_weight(&mut self, value: &str) -> Result<(), ValueError> {
        let (name, weight) = pair(value).ok_or_else(|| ValueError::malformed(value, "CLASS PERCENT"))?;
        let class = Priority::from_name(&name.to_ascii_lowercase()).ok_or_else(|| ValueError::NotOneOf {
            value: name.to_owned(),
            choices: "blocked, restore, bulk, remove or archive",
            suggestion: did_you_mean(name, ["blocked", "restore", "bulk", "remove", "archive"]),
        })?;
        let weight = parse_number(weight.trim_end_matches('%'), 0, 90)
            .map_err(|error| ValueError::in_part("percent", error))?;

        let weights = &mut self.priorities.weights;
        weights[class as usize] = weight as u32;
        let total: u32 = weights.iter().sum();
        if total > 90 {
            return Err(ValueError::WeightsTooHigh(total));
        }
        Ok(())
    }

    fn share_weight(&mut self, value: &str) -> Result<(), ValueError> {
        let expected = "NAME WEIGHT, where NAME is a numeric user, group or project id, a job name or a \
                        hint's value";
        let (name, weight) = pair(value).ok_or_else(|| ValueError::malformed(value, expected))?;
        let weight =
            parse_number(weight, 1, MAX_WEIGHT).map_err(|error| ValueError::in_part("weight", error))?;
        self.weights.insert(name.to_owned(), weight as u32);
        Ok(())
    }
}

fn pair(value: &str) -> Option<(&str, &str)> {
    let mut words = value.split_whitespace();
    match (words.next(), words.next(), words.next()) {
        (Some(name), Some(value), None) => Some((name, value)),
        _ => None,
    }
}

fn fair_share(value: &str) -> Result<Option<ShareBy>, ValueError> {
    let (word, hint) = match value.split_once(':') {
        Some((word, hint)) => (word.trim(), Some(hint.trim())),
        None => (value, None),
    };

    match (word.to_ascii_lowercase().as_str(), hint) {
        ("off" | "none", None) => Ok(None),
        ("uid", None) => Ok(Some(ShareBy::User)),
        ("gid", None) => Ok(Some(ShareBy::Group)),
        ("projid", None) => Ok(Some(ShareBy::Project)),
        ("job", None) => Ok(Some(ShareBy::Job)),
        ("hint", Some(name)) => share_by_hint(name).map(Some),
        ("hint", None) => Err(ValueError::HintWithoutName),
        _ => Err(ValueError::NotOneOf {
            value: value.to_owned(),
            choices: "off, uid, gid, projid, job or hint:NAME",
            suggestion: did_you_mean(word, ["off", "uid", "gid", "projid", "job", "hint"]),
        }),
    }
}

fn share_by_hint(name: &str) -> Result<ShareBy, ValueError> {
    hint_prefix(name).map(ShareBy::Hint).ok_or_else(|| ValueError::InvalidHintName {
        name: name.strip_suffix('=').unwrap_or(name).to_owned(),
        example: "`hint:owner` matches `owner=VALUE`",
    })
}

#[cfg(test)]
mod tests {
    use coordinatool_config::KeySet;

    use super::*;

    fn set(scheduling: &mut Scheduling, name: &'static str, value: &str) -> Result<(), ValueError> {
        match SchedulingKey::parse(name, value) {
            Some(key) => scheduling.set(key?),
            None => scheduling.set_priority_key(PriorityKey::parse(name, value).unwrap()?, name),
        }
    }

    fn take(lines: &[(&'static str, &str)]) -> (HsmConfig, Vec<String>, Vec<String>) {
        let mut scheduling = Scheduling::default();
        let errors = lines
            .iter()
            .filter_map(|&(key, value)| set(&mut scheduling, key, value).err().map(|error| error.to_string()))
            .collect();
        let mut hsm = HsmConfig::default();
        let warnings = scheduling.finish(&mut hsm);
        (hsm, warnings, errors)
    }

    #[test]
    fn everything_is_off_by_default() {
        let (hsm, warnings, _) = take(&[]);
        assert_eq!(hsm, HsmConfig::default());
        assert_eq!(warnings, [""; 0]);
        assert!(SchedulingKey::parse("port", "1").is_none());
    }

    #[test]
    fn good_values() {
        let (hsm, warnings, errors) = take(&[
            ("priorities", "on"),
            ("ageing_restore_ms", "5000"),
            ("ageing_bulk_ms", "7000"),
            ("blocked_without_data", "yes"),
            ("bulk_restores", "100"),
            ("bulk_hint", "class=bulk"),
            ("priority_weight", "archive 20%"),
            ("priority_weight", "bulk 5"),
            ("fair_share", "hint:owner"),
            ("share_weight", "alice 3"),
            ("share_weight", "1000 2"),
            ("archives_first_when_full", "90%"),
        ]);
        assert_eq!((warnings, errors), (vec![], vec![]));
        let priorities = hsm.priorities.unwrap();
        assert_eq!((priorities.restore.as_secs(), priorities.bulk.as_secs()), (5, 7));
        assert_eq!((priorities.bulk_restores, priorities.blocked_without_data), (100, true));
        assert_eq!(priorities.bulk_hint.as_deref(), Some("class=bulk"));
        assert_eq!(priorities.weights, [0, 0, 5, 0, 20]);
        assert_eq!(hsm.fair_share, Some(ShareBy::Hint("owner=".into())));
        assert_eq!(hsm.share_weights.get("alice"), Some(&3));
        assert_eq!(hsm.archives_first_when_full, Some(90));
        for (value, want) in [
            ("uid", Some(ShareBy::User)),
            ("GID", Some(ShareBy::Group)),
            ("projid", Some(ShareBy::Project)),
            ("job", Some(ShareBy::Job)),
            ("off", None),
        ] {
            assert_eq!(take(&[("fair_share", value)]).0.fair_share, want);
        }
    }

    #[test]
    fn errors_describe_the_expected_value() {
        let cases = [
            ("priorities", "maybe", "neither `on` nor `off`"),
            ("priority_weight", "archive", "CLASS PERCENT"),
            ("priority_weight", "archives 5", "did you mean `archive`?"),
            ("priority_weight", "archive 91", "percent"),
            ("fair_share", "uuid", "did you mean `uid`?"),
            ("fair_share", "hint", "hint:NAME"),
            ("fair_share", "hint:a,b", "not a valid hint name"),
            ("fair_share", "uid:x", "not one of off, uid"),
            ("share_weight", "alice", "NAME WEIGHT"),
            ("share_weight", "alice 0", "weight"),
            ("archives_first_when_full", "101", "percent"),
            ("bulk_hint", "a,b", "not a hint"),
            ("bulk_restores", "-1", ""),
        ];
        for (key, value, want) in cases {
            let (_, _, errors) = take(&[(key, value)]);
            assert!(errors.len() == 1 && errors[0].contains(want), "{key} {value}: {errors:?}");
        }
        let (_, _, errors) = take(&[("priority_weight", "archive 50"), ("priority_weight", "bulk 50")]);
        assert!(errors[0].contains("add up to 100"), "{errors:?}");
    }

    #[test]
    fn keys_without_effect_cause_warnings() {
        let cases: [(&[(&'static str, &str)], &str); 3] = [
            (&[("ageing_bulk_ms", "1")], "without `priorities on`"),
            (&[("priorities", "on"), ("bulk_restores", "5")], "without fair_share"),
            (&[("share_weight", "a 2")], "without fair_share"),
        ];
        for (lines, want) in cases {
            let (_, warnings, errors) = take(lines);
            assert!(errors.is_empty() && warnings.len() == 1 && warnings[0].contains(want), "{warnings:?}");
        }
    }
}
