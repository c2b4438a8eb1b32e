//! Computes the start order from the `after` keys and from the roles of Lustre targets.
//!
//! The *rank* of a target is its place in the start order of its file system. Targets of one rank may start
//! at the same time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use coordinatool_ha_api::ids::ResourceId;
use coordinatool_yaml::{Location, Reader};

use super::resource::RawResource;
use crate::file_system::Target;
use crate::protocol::ResourceSpec;
use crate::storage;

/// One entry of an `after` list: its location and the indexes of the resources that it names.
pub(super) struct After {
    pub at: Location,
    pub resources: Vec<usize>,
}

/// The predecessors of each resource in the start order.
pub(super) struct StartOrder {
    /// Predecessors from the `after` of the resource or its group.
    pub after: Vec<Vec<ResourceId>>,
    /// Predecessors from Lustre's start order.
    pub targets: Vec<Arc<[ResourceId]>>,
}

/// Computes which resources must start before each resource. `parent` and `after` have one element per
/// resource, and name resources by their position in `raw`. A cycle is reported, and the result then has no
/// order at all.
pub(super) fn start_order(
    reader: &mut Reader,
    raw: &[RawResource],
    parent: &[Option<usize>],
    mut after: Vec<Vec<After>>,
) -> StartOrder {
    let sequence = match sort_topologically(parent, &after) {
        Ok(sequence) => sequence,
        Err(cycle) => {
            // The trees of `dependents` have no cycles, so at least one resource in this cycle has an
            // `after`. Report the error there.
            let names: Vec<&str> = cycle.iter().map(|index| raw[*index].spec.id.as_str()).collect();
            let entry = cycle.iter().find_map(|index| after[*index].first());
            let at = entry.map(|entry| entry.at.clone()).unwrap_or_default();
            reader.error(&at, format!("the start order has a cycle: {}", names.join(" after ")));

            // The configuration is rejected anyway. An empty order lets the remaining checks run.
            after.iter_mut().for_each(Vec::clear);
            Vec::new()
        }
    };

    StartOrder {
        targets: earlier_targets(raw, parent, &after, &sequence),
        after: after.iter().map(|entries| resource_names(raw, entries)).collect(),
    }
}

/// Returns the resources of an `after` list in file order, each only once.
fn resource_names(raw: &[RawResource], entries: &[After]) -> Vec<ResourceId> {
    let indexes: BTreeSet<usize> = entries.iter().flat_map(|entry| entry.resources.iter().copied()).collect();
    indexes.into_iter().map(|index| raw[index].spec.id.clone()).collect()
}

/// Returns the resources that a resource waits for: its parent, and those in its `after`.
fn predecessors(index: usize, parent: &[Option<usize>], after: &[Vec<After>]) -> impl Iterator<Item = usize> {
    parent[index].into_iter().chain(after[index].iter().flat_map(|entry| &entry.resources).copied())
}

/// Sorts the resources so that each follows its predecessors, which are its parent and the resources in its
/// `after`. If that is impossible, the error lists a cycle, with the first resource repeated at the end.
fn sort_topologically(parent: &[Option<usize>], after: &[Vec<After>]) -> Result<Vec<usize>, Vec<usize>> {
    let count = parent.len();
    let mut unsorted_predecessors = vec![0_usize; count];
    let mut successors: Vec<Vec<usize>> = vec![Vec::new(); count];
    for (index, unsorted) in unsorted_predecessors.iter_mut().enumerate() {
        for predecessor in predecessors(index, parent, after) {
            *unsorted += 1;
            successors[predecessor].push(index);
        }
    }

    // A resource is ready when all its predecessors are in the sequence.
    let mut ready: VecDeque<usize> = (0..count).filter(|index| unsorted_predecessors[*index] == 0).collect();
    let mut sequence = Vec::new();
    while let Some(next) = ready.pop_front() {
        sequence.push(next);
        for successor in &successors[next] {
            unsorted_predecessors[*successor] -= 1;
            if unsorted_predecessors[*successor] == 0 {
                ready.push_back(*successor);
            }
        }
    }

    match unsorted_predecessors.iter().position(|count| *count > 0) {
        None => Ok(sequence),
        Some(unsorted) => Err(find_cycle(unsorted, parent, after, &unsorted_predecessors)),
    }
}

/// Returns a cycle among the resources that could not be sorted. The cycle's first resource is repeated at
/// its end. Each unsorted resource waits for another unsorted resource, so following the predecessors of
/// `start` leads into a cycle.
fn find_cycle(
    start: usize,
    parent: &[Option<usize>],
    after: &[Vec<After>],
    unsorted_predecessors: &[usize],
) -> Vec<usize> {
    let mut current = start;
    let mut path = Vec::new();
    while !path.contains(&current) {
        path.push(current);
        let remaining = predecessors(current, parent, after).find(|other| unsorted_predecessors[*other] > 0);
        current = remaining.unwrap_or(current);
    }
    let cycle_start = path.iter().position(|step| *step == current).unwrap_or(0);
    path.push(current);
    path.split_off(cycle_start)
}

/// The role of a target, in Lustre's start order. A new target cannot start without its MGS, and clients and
/// OSTs connect to the MDTs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Mgs = 1,
    Mdt0000,
    Mdt,
    Ost,
}

/// A target's file system and role as configured. With this, the role need not be guessed from names.
pub(super) struct ConfiguredRole {
    system: String,
    role: Role,
    /// The index of the MGS's resource, if the MGS belongs to another file system.
    shared_mgs: Option<usize>,
}

impl ConfiguredRole {
    pub(super) fn new(system: &str, target: &Target, shared_mgs: Option<usize>) -> Self {
        let role = match target.rank() {
            0 => Role::Mgs,
            1 => Role::Mdt0000,
            2 => Role::Mdt,
            _ => Role::Ost,
        };
        Self { system: system.to_owned(), role, shared_mgs }
    }
}

/// Returns, for each resource, the targets that start before it. Targets start in the order of their roles:
/// MGS, MDT0000, other MDTs, OSTs. A role that is not configured is guessed from names. A resource without a
/// role gets an empty list. `sequence` has the indexes of all resources in topological order.
fn earlier_targets(
    raw: &[RawResource],
    parent: &[Option<usize>],
    after: &[Vec<After>],
    sequence: &[usize],
) -> Vec<Arc<[ResourceId]>> {
    // Explicit dependencies override the roles: a resource never gets a lower rank than a resource that it
    // waits for.
    let mut ranks = vec![0; raw.len()];
    let mut is_mgs = vec![false; raw.len()];
    let mut by_system_and_rank: BTreeMap<String, BTreeMap<usize, Vec<usize>>> = BTreeMap::new();
    for &index in sequence {
        ranks[index] = predecessors(index, parent, after).map(|other| ranks[other]).max().unwrap_or(0);

        let configured = raw[index].configured_role.as_ref().map(|it| (it.system.clone(), it.role));
        if let Some((system, role)) = configured.or_else(|| guess_role(&raw[index].spec)) {
            // The roles are numbered from 1 in their start order. Rank 0 is for other resources.
            ranks[index] = ranks[index].max(role as usize);
            is_mgs[index] = role == Role::Mgs;
            by_system_and_rank.entry(system).or_default().entry(ranks[index]).or_default().push(index);
        }
    }

    let all_mgs: Vec<usize> = (0..raw.len()).filter(|index| is_mgs[*index]).collect();
    let mut earlier: Vec<Arc<[ResourceId]>> = vec![Arc::from([]); raw.len()];
    for by_rank in by_system_and_rank.values() {
        // One MGS may serve many file systems. If the file system's MGS is unknown, wait for every MGS.
        let has_own_mgs = by_rank.values().flatten().any(|index| is_mgs[*index]);
        let shared_mgs =
            by_rank.values().flatten().find_map(|index| raw[*index].configured_role.as_ref()?.shared_mgs);
        let foreign_mgs = match shared_mgs {
            Some(shared) => all_mgs.iter().copied().filter(|mgs| *mgs == shared).collect(),
            None if has_own_mgs => Vec::new(),
            None => all_mgs.clone(),
        };

        // Each target waits for all targets of a lower rank. All targets of one rank share one list of these
        // predecessors.
        for (rank, targets) in by_rank {
            let own = by_rank.range(..rank).flat_map(|(_, targets)| targets);
            let foreign = foreign_mgs.iter().filter(|mgs| ranks[**mgs] < *rank);
            let ids: Arc<[ResourceId]> =
                own.chain(foreign).map(|index| raw[*index].spec.id.clone()).collect();
            for target in targets {
                earlier[*target] = Arc::clone(&ids);
            }
        }
    }
    earlier
}

/// Guesses a target's file system and role from the name of its resource, device or mount point, such as
/// `scratch-MDT0000`, `ost3` or `/dev/mapper/mgs`.
fn guess_role(spec: &ResourceSpec) -> Option<(String, Role)> {
    if !storage::is_target(spec) {
        return None;
    }

    let mount_points = ["mountpoint", "directory"].into_iter().filter_map(|name| spec.parameters.get(name));
    let paths = storage::device(spec).into_iter().chain(mount_points.map(|path| path.trim_end_matches('/')));
    let file_names = paths.filter_map(|path| path.rsplit('/').next());
    [spec.id.as_str()].into_iter().chain(file_names).find_map(role_in_name)
}

fn role_in_name(name: &str) -> Option<(String, Role)> {
    let name = name.to_ascii_lowercase();
    for (word, role) in [("mgs", Role::Mgs), ("mgt", Role::Mgs), ("mdt", Role::Mdt), ("ost", Role::Ost)] {
        for (at, _) in name.match_indices(word) {
            let before = &name[..at];
            let rest = &name[at + word.len()..];
            let index: &str = rest.split(|c: char| !c.is_ascii_hexdigit()).next().unwrap_or_default();

            // The word must stand alone, so that `host` or `ostrich` is not taken for an OST.
            let word_ends = role == Role::Mgs || !rest.starts_with(|c: char| c.is_ascii_alphabetic());
            if before.ends_with(|c: char| c.is_ascii_alphabetic()) || !word_ends {
                continue;
            }

            let first = role == Role::Mdt && index.bytes().all(|digit| digit == b'0');
            let system = before.trim_end_matches(|c: char| !c.is_ascii_alphanumeric()).to_owned();
            return Some((system, if first { Role::Mdt0000 } else { role }));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::load;

    #[test]
    fn roles_are_guessed_from_names() {
        let role = |name: &str| role_in_name(name).map(|(system, role)| (system, role as usize));
        for (name, system, rank) in [
            ("mgs", "", 1),
            ("MGT", "", 1),
            ("mgs_mdt0", "", 1),
            ("mdt", "", 2),
            ("mdt0", "", 2),
            ("scratch-MDT0000", "scratch", 2),
            ("scratch-MDT000a", "scratch", 3),
            ("mdt1", "", 3),
            ("home_ost12", "home", 4),
            ("OST0000", "", 4),
        ] {
            assert_eq!(role(name), Some((system.to_owned(), rank)), "{name}");
        }
        for name in ["host0", "ghost", "ostrich", "pool1", "vol"] {
            assert_eq!(role(name), None, "{name}");
        }
    }

    const ORDERED: &str = "\
hosts: [{hostname: a}, {hostname: b}]
resources:
- {name: mgs, kind: lustre/Lustre, parameters: {target: /dev/mapper/mgs, mountpoint: /mnt/mgs}}
- {name: fs1-mdt0, kind: lustre/Lustre, parameters: {target: /dev/mapper/m0, mountpoint: /mnt/m0}}
- {name: fs1-mdt1, kind: lustre/Lustre, parameters: {target: /dev/mapper/m1, mountpoint: /mnt/m1}}
- {name: fs1-ost0, kind: lustre/Lustre, parameters: {target: /dev/mapper/o0, mountpoint: /mnt/o0}}
- {name: fs2-ost0, kind: lustre/Lustre, parameters: {target: /dev/mapper/o1, mountpoint: /mnt/o1}}
- {name: ip, kind: heartbeat/IPaddr2, parameters: {ip: 10.0.0.1}}
resource_groups:
- {root: mgs, home_host: a}
- {root: fs1-mdt0, home_host: a}
- {root: fs1-mdt1, home_host: a}
- {root: fs1-ost0, home_host: b}
- {root: fs2-ost0, home_host: b}
- {root: ip, home_host: b, after: [fs1-ost0]}
";

    #[test]
    fn targets_are_started_in_the_order_of_lustre() {
        let config = load(ORDERED, "f").unwrap_or_else(|problems| panic!("{problems:?}")).config;
        let before = |name: &str| {
            let resource = &config.resources[name];
            let names = resource.after.iter().chain(resource.targets_before.iter());
            names.map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        for (name, expected) in [
            ("mgs", ""),
            ("fs1-mdt0", "mgs"),
            ("fs1-mdt1", "fs1-mdt0 mgs"),
            ("fs1-ost0", "fs1-mdt0 fs1-mdt1 mgs"),
            ("fs2-ost0", "mgs"),
            ("ip", "fs1-ost0"),
        ] {
            assert_eq!(before(name), expected, "{name}");
        }
        // An explicit `after` that reverses Lustre's order does not create a cycle.
        let text =
            ORDERED.replace("{root: mgs, home_host: a}", "{root: mgs, home_host: a, after: [fs1-ost0]}");
        let config = load(&text, "f").unwrap_or_else(|problems| panic!("{problems:?}")).config;
        assert!(config.resources["fs1-ost0"].targets_before.iter().all(|before| before.as_str() != "mgs"));
    }

    #[test]
    fn start_order_cycle_is_rejected() {
        let cycle =
            ORDERED.replace("{root: fs1-ost0, home_host: b}", "{root: fs1-ost0, home_host: b, after: [ip]}");
        let problems = load(&cycle, "f").unwrap_err();
        let text = format!("{problems:?}");
        assert!(text.contains("the start order has a cycle: fs1-ost0 after ip after fs1-ost0"), "{text}");
        let unknown = ORDERED.replace("after: [fs1-ost0]", "after: [fs1-ost]");
        let text = format!("{:?}", load(&unknown, "f").unwrap_err());
        assert!(text.contains("there is no group") && text.contains("fs1-ost0"), "{text}");
    }
}
