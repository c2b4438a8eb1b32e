//! Computes the start order from the `after` keys and from the roles of Lustre targets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::read::{Location, Reader};
use super::resource::RawResource;
use crate::file_system::Target;
use crate::ids::ResourceId;
use crate::protocol::ResourceSpec;
use crate::storage;

/// One entry of an `after` list: its location and the indexes of the resources that it names.
pub(super) struct After {
    pub at: Location,
    pub resources: Vec<usize>,
}

/// The predecessors of each resource in the start order.
pub(super) struct Order {
    /// Predecessors from the `after` of the resource or its group.
    pub after: Vec<Vec<ResourceId>>,
    /// Predecessors from Lustre's start order.
    pub targets: Vec<Arc<[ResourceId]>>,
}

/// Computes the start order and reports cycles. `parent` and `after` have one element per resource.
pub(super) fn order(
    reader: &mut Reader,
    raw: &[RawResource],
    parent: &[Option<usize>],
    mut after: Vec<Vec<After>>,
) -> Order {
    let sequence = match sequence(parent, &after) {
        Ok(sequence) => sequence,
        Err(cycle) => {
            let names: Vec<&str> = cycle.iter().map(|at| raw[*at].spec.id.as_str()).collect();
            let written = cycle.iter().find_map(|at| after[*at].first());
            let at = written.map(|written| written.at.clone()).unwrap_or_default();
            reader.error(&at, format!("the start order has a cycle: {}", names.join(" after ")));
            after.iter_mut().for_each(Vec::clear);
            Vec::new()
        }
    };
    let names = |all: &Vec<After>| {
        let all: BTreeSet<usize> = all.iter().flat_map(|after| after.resources.iter().copied()).collect();
        all.into_iter().map(|at| raw[at].spec.id.clone()).collect()
    };
    Order { targets: targets(raw, parent, &after, &sequence), after: after.iter().map(names).collect() }
}

/// Sorts the resources topologically. On failure, returns a cycle.
fn sequence(parent: &[Option<usize>], after: &[Vec<After>]) -> Result<Vec<usize>, Vec<usize>> {
    let before = |at: usize| {
        parent[at].into_iter().chain(after[at].iter().flat_map(|after| &after.resources).copied())
    };
    let mut open: Vec<usize> = (0..parent.len()).map(|at| before(at).count()).collect();
    let mut followers: Vec<Vec<usize>> = vec![Vec::new(); parent.len()];
    for at in 0..parent.len() {
        before(at).for_each(|before| followers[before].push(at));
    }
    let mut ready: VecDeque<usize> = (0..parent.len()).filter(|at| open[*at] == 0).collect();
    let mut sequence = Vec::new();
    while let Some(next) = ready.pop_front() {
        sequence.push(next);
        for follower in &followers[next] {
            open[*follower] -= 1;
            if open[*follower] == 0 {
                ready.push_back(*follower);
            }
        }
    }
    let Some(mut at) = open.iter().position(|open| *open > 0) else { return Ok(sequence) };
    // Every remaining resource waits for another remaining one, so following predecessors leads into a cycle.
    let mut way = Vec::new();
    while !way.contains(&at) {
        way.push(at);
        at = before(at).find(|before| open[*before] > 0).unwrap_or(at);
    }
    let begin = way.iter().position(|step| *step == at).unwrap_or(0);
    way.push(at);
    Err(way.split_off(begin))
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
pub(super) struct Member {
    system: String,
    role: Role,
    /// The index of the MGS's resource, if the MGS belongs to another file system.
    shared_mgs: Option<usize>,
}

impl Member {
    pub fn new(system: &str, target: &Target, shared_mgs: Option<usize>) -> Self {
        let role = match target.rank() {
            0 => Role::Mgs,
            1 => Role::Mdt0000,
            2 => Role::Mdt,
            _ => Role::Ost,
        };
        Self { system: system.to_owned(), role, shared_mgs }
    }
}

/// Returns, for each resource, the targets that start before it. Explicit dependencies override the roles: a
/// resource ranks at least as late as every resource that it waits for.
fn targets(
    raw: &[RawResource],
    parent: &[Option<usize>],
    after: &[Vec<After>],
    sequence: &[usize],
) -> Vec<Arc<[ResourceId]>> {
    let mut found: Vec<Arc<[ResourceId]>> = vec![Arc::from([]); raw.len()];
    let mut rank = vec![0; raw.len()];
    // Targets by file system name, then by rank.
    let mut ranked: BTreeMap<String, BTreeMap<usize, Vec<usize>>> = BTreeMap::new();
    let mut roles = vec![None; raw.len()];
    for at in sequence {
        let before =
            parent[*at].into_iter().chain(after[*at].iter().flat_map(|after| &after.resources).copied());
        rank[*at] = before.map(|before| rank[before]).max().unwrap_or(0);
        let known = raw[*at].member.as_ref().map(|member| (member.system.clone(), member.role));
        if let Some((name, role)) = known.or_else(|| role(&raw[*at].spec)) {
            rank[*at] = rank[*at].max(role as usize);
            ranked.entry(name).or_default().entry(rank[*at]).or_default().push(*at);
            roles[*at] = Some(role);
        }
    }
    // One MGS may serve many file systems.
    let servers: Vec<usize> = (0..raw.len()).filter(|at| roles[*at] == Some(Role::Mgs)).collect();
    for ranks in ranked.values() {
        let own = ranks.values().flatten().any(|at| roles[*at] == Some(Role::Mgs));
        let shared = ranks.values().flatten().find_map(|at| raw[*at].member.as_ref()?.shared_mgs);
        let serves = |at: usize| shared.map_or(!own, |shared| shared == at);
        for (present, members) in ranks {
            let lower = ranks.range(..present).flat_map(|(_, members)| members);
            let others = servers.iter().filter(|at| serves(**at) && rank[**at] < *present);
            let before: Arc<[ResourceId]> = lower.chain(others).map(|at| raw[*at].spec.id.clone()).collect();
            for member in members {
                found[*member] = Arc::clone(&before);
            }
        }
    }
    found
}

/// Guesses a target's file system and role from the name of its resource, device or mount point, such as
/// `scratch-MDT0000`, `ost3` or `/dev/mapper/mgs`.
fn role(spec: &ResourceSpec) -> Option<(String, Role)> {
    if !storage::is_target(spec) {
        return None;
    }
    let last = |name: &str| spec.parameters.get(name)?.trim_end_matches('/').rsplit('/').next();
    let names = [Some(spec.id.as_str()), storage::device(spec).and_then(|device| device.rsplit('/').next())];
    let names = names.into_iter().chain(["mountpoint", "directory"].map(last));
    names.flatten().find_map(role_by)
}

fn role_by(name: &str) -> Option<(String, Role)> {
    let name = name.to_ascii_lowercase();
    for (word, role) in [("mgs", Role::Mgs), ("mgt", Role::Mgs), ("mdt", Role::Mdt), ("ost", Role::Ost)] {
        for (at, _) in name.match_indices(word) {
            let before = &name[..at];
            let rest = &name[at + word.len()..];
            let index: &str = rest.split(|c: char| !c.is_ascii_hexdigit()).next().unwrap_or_default();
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
        let role = |name: &str| role_by(name).map(|(system, role)| (system, role as usize));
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
