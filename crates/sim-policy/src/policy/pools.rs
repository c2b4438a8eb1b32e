//! The rules that drop mirrors by watermark, and that empty an OST within its pool.

use std::time::Duration;

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_core::policy::{Action, Rule, Watermark};
use coordinatool_sim_common::rng::Rng;

use super::scenario::Placement;

pub const DROP_RULE: &str = "drop-mirrors";
pub const EVACUATED_OST: OstIndex = OstIndex(0);

/// Chooses the placement rule of a site. Half of the sites that have no placement rule yet get
/// `DropFromFullOsts` or `Evacuate`.
pub fn choose(seed: u64, placement: Placement) -> Placement {
    match (placement, Rng::stream(seed, "policy pools").below(6)) {
        (Placement::None, 0 | 1) => Placement::DropFromFullOsts,
        (Placement::None, 2) => Placement::Evacuate,
        _ => placement,
    }
}

pub fn mirror_watermark() -> Watermark {
    Watermark { pool: Some("fast".to_owned()), per_ost: true, high_percent: 20.0, low_percent: 10.0 }
}

/// Returns two rules. The first adds a mirror on the slow pool. The second drops a file's other mirrors from
/// full OSTs.
pub fn mirror_rules(quiet: Duration, rule: impl Fn(Action) -> Rule) -> [Rule; 2] {
    let pools = vec![Some("slow".to_owned())];
    let add = Action::Mirror { quiet, pools: pools.clone(), drop_others: false, watermark: None };
    let drop = Action::Mirror { quiet, pools, drop_others: true, watermark: Some(mirror_watermark()) };
    [rule(add), Rule { name: DROP_RULE.to_owned(), ..rule(drop) }]
}
