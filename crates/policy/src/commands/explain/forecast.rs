//! Predicts when a rule becomes due for a file that is not used or changed in the meantime.

use std::collections::BTreeSet;

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::decision::{Decider, Verdict};
use coordinatool_policy_core::file::Attributes;

/// Returns the present verdict. If the file will become due later, for whatever reason, returns
/// [`Verdict::NotBefore`] with the earliest such time. `decide` returns the verdict at the time `now` of its
/// argument.
pub(super) fn forecast(
    decider: Decider<'_>,
    file: &Attributes,
    decide: impl Fn(Decider<'_>) -> Verdict,
) -> Verdict {
    let Decider { policy, now, .. } = decider;
    let conditions = policy.conditions();
    let mut times: BTreeSet<Timestamp> =
        conditions.flat_map(|condition| condition.changes_after(file, now)).chain([now]).collect();
    let mut first_obstacle = None;
    while let Some(time) = times.pop_first() {
        match decide(Decider { now: time, ..decider }) {
            Verdict::Eligible if time == now => return Verdict::Eligible,
            Verdict::Eligible => return Verdict::NotBefore(time),
            Verdict::NotBefore(end) => times.extend([end]),
            obstacle => first_obstacle = first_obstacle.or(Some(obstacle)),
        }
    }
    first_obstacle.unwrap_or(Verdict::Unknown)
}

#[cfg(test)]
mod tests {
    use coordinatool_policy_core::config::{self, NoAccounts};
    use coordinatool_policy_core::decision::Reason;
    use coordinatool_policy_core::file::Details;

    use super::*;

    #[test]
    fn ages_and_the_quiet_time_are_combined() {
        let attributes = Attributes { size: 1, links: 1, ..Attributes::default() };
        let file = Details { attributes, paths: Some(vec![b"a".to_vec()]), ..Details::default() };
        for (keys, expected) in [
            ("quiet: 5s", Verdict::Eligible),
            ("quiet: 60s", Verdict::NotBefore(Timestamp(60))),
            ("quiet: 60s, when: last_access >= 90s", Verdict::NotBefore(Timestamp(90))),
            ("quiet: 60s, when: last_access >= 30s", Verdict::NotBefore(Timestamp(60))),
            ("quiet: 5s, unless: last_access < 90s", Verdict::NotBefore(Timestamp(90))),
            ("quiet: 60s, when: last_access < 30s", Verdict::Ineligible(Reason::NoMatch)),
            ("quiet: 5s, when: last_access > 90s and size > 1KiB", Verdict::Ineligible(Reason::NoMatch)),
            ("quiet: 60s, when: project == 7", Verdict::Unknown),
        ] {
            let text =
                format!("mount: /m\nchangelog_user: cl1\nrules: [{{name: a, action: archive, {keys}}}]");
            let policy = config::parse(&text, &NoAccounts).unwrap().config.policy;
            let decider = Decider { policy: &policy, rule: &policy.rules[0], now: Timestamp(10) };
            assert_eq!(
                forecast(decider, &file.attributes, |at| at.decide_from_lustre(&file)),
                expected,
                "{keys}"
            );
        }
    }
}
