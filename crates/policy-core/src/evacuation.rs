//! Chooses the OSTs that receive the files of a migrate rule with `from_osts`.
//!
//! The MDT's own choice would often be the OST that the file must leave, because it prefers empty OSTs.

use std::hash::{DefaultHasher, Hash, Hasher};

use coordinatool_policy_api::file::OstIndex;

use crate::layout::{Mirror, Ost};

/// Returns the healthy OSTs that may take the data of `mirror`, with the best ones first. The list is empty
/// if one of the mirror's pools has none.
///
/// The order is random but depends only on `seed`, and favors free space. Files thus spread over the OSTs,
/// and a retry with another seed avoids an OST that accepts no new objects.
pub(crate) fn destinations(mirror: &Mirror, leaving: &[OstIndex], osts: &[Ost], seed: impl Hash) -> Vec<Ost> {
    let is_usable = |ost: &&Ost| ost.healthy && ost.available_bytes > 0 && !leaving.contains(&ost.index);
    let usable: Vec<_> = osts.iter().filter(is_usable).collect();
    if mirror.pools.iter().any(|pool| !usable.iter().any(|ost| ost.pools.contains(pool))) {
        return Vec::new();
    }

    // If the layout names no pool, prefer OSTs that are in the same pools as the OST that the file leaves.
    // The file then stays on the same kind of storage.
    let source = osts.iter().find(|ost| leaving.contains(&ost.index) && mirror.osts.contains(&ost.index));
    let mut ranked = Vec::new();
    for ost in usable {
        let is_other_kind = mirror.pools.is_empty() && source.is_some_and(|source| source.pools != ost.pools);
        ranked.push((is_other_kind, weighted_rank(ost, &seed), ost));
    }

    ranked.sort_by(|one, other| one.0.cmp(&other.0).then(one.1.total_cmp(&other.1)));
    ranked.into_iter().map(|(_, _, ost)| ost.clone()).collect()
}

/// Returns a random rank from an exponential distribution. The chance that an OST gets the lowest rank is
/// proportional to its free space.
fn weighted_rank(ost: &Ost, seed: &impl Hash) -> f64 {
    let mut hasher = DefaultHasher::new();
    (seed, ost.index.0).hash(&mut hasher);
    let uniform = hasher.finish() as f64 / u64::MAX as f64;
    -uniform.ln() / ost.available_bytes as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn osts() -> Vec<Ost> {
        let table = [("disk", 900, true), ("disk", 300, true), ("disk", 100, true), ("disk", 900, false)];
        let ost = |(index, (pool, available_bytes, healthy)): (u32, (&str, u64, bool))| Ost {
            index: OstIndex(index),
            pools: vec![pool.to_owned()],
            available_bytes,
            healthy,
            ..Ost::default()
        };
        (0..).zip(table.into_iter().chain([("flash", 9000, true)])).map(ost).collect()
    }

    #[test]
    fn a_file_without_a_pool_goes_to_healthy_osts_of_the_same_kind_by_their_free_space() {
        let mirror = Mirror { osts: vec![OstIndex(0)], ..Mirror::default() };
        let mut chosen = [0; 5];
        for seed in 0..1000 {
            chosen[destinations(&mirror, &[OstIndex(0)], &osts(), seed)[0].index.0 as usize] += 1;
        }
        assert!(matches!(chosen, [0, 700..800, 200..300, 0, 0]), "{chosen:?}");
    }

    #[test]
    fn a_file_has_no_destination_outside_its_pool() {
        let mirror = Mirror { osts: vec![OstIndex(4)], pools: vec!["flash".to_owned()], ..Mirror::default() };
        assert_eq!(destinations(&mirror, &[OstIndex(4)], &osts(), 0), []);
    }
}
