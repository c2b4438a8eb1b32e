//! Parses a group's placement rules: `hosts`, `apart_from`, `together_with` and `test`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::config::nodeset::NodeSet;

use super::groups::{Groups, Resources};
use super::host::{Hosts, UnknownHost};
use super::model::{Group, Rules, Test};
use super::processes::Processes;
use super::read::{Field, Location, Reader};
use crate::ids::{GroupId, HostId};
use crate::process::Check;
use crate::protocol::ResourceSpec;
use crate::storage;

const MINUTE: Duration = Duration::from_secs(60);
/// Resource kinds that always use storage exclusively, regardless of their parameters.
const EXCLUSIVE_KINDS: [&str; 3] = ["lustre/Lustre", "heartbeat/LVM-activate", "heartbeat/Raid1"];

/// Returns whether a resource uses storage that must never be active on two hosts.
pub(super) fn has_device(spec: &ResourceSpec) -> bool {
    let names_one = storage::device(spec).or_else(|| storage::pool(spec)).is_some();
    (names_one && !storage::is_remote(spec)) || EXCLUSIVE_KINDS.contains(&spec.kind.as_str())
}

/// Parses the key `hosts`, expanding `any` and node sets.
pub(super) fn hosts(reader: &mut Reader, fields: &Field<'_>, all: &Hosts) -> BTreeSet<HostId> {
    let mut hosts = BTreeSet::new();
    for (at, text) in reader.one_or_more(&fields.get("hosts")) {
        if text == "any" && !all.all.contains_key("any") {
            return all.all.keys().cloned().collect();
        }

        // Only the first error of a node set is reported.
        let error = match text.parse::<NodeSet>() {
            Ok(set) => add_hosts(&set, all, &mut hosts).err().map(|error| error.to_string()),
            Err(error) => Some(error.to_string()),
        };
        if let Some(message) = error {
            reader.unknown(&at, message, &text, all.names().chain(["any"]));
        }
    }
    hosts
}

fn add_hosts(set: &NodeSet, all: &Hosts, hosts: &mut BTreeSet<HostId>) -> Result<(), UnknownHost> {
    for name in set.names() {
        hosts.extend(all.find(&name)?.cloned());
    }
    Ok(())
}

/// Parses the placement rules of a group. The checks of its `processes` come before those of `test`. The
/// names of other groups are checked later, by `resolve`.
pub(super) fn read(reader: &mut Reader, fields: &Field<'_>, processes: &Processes) -> Rules {
    // `counts` means that the result of the command decides the test.
    let own = reader
        .one_or_more(&fields.get("test"))
        .into_iter()
        .map(|(_, command)| Check { command, counts: true });
    let checks: Vec<Check> = processes.checks.iter().cloned().chain(own).collect();
    let interval = reader.duration(&fields.get("test_interval"), Duration::ZERO).unwrap_or(MINUTE);
    let timeout = reader.duration(&fields.get("test_timeout"), Duration::from_millis(10)).unwrap_or(MINUTE);
    let test = Test { checks, cleanup: processes.stop.clone(), interval, timeout };

    let mut together = reader.one_or_more(&fields.get("together_with")).into_iter();
    let together_with = together.next().map(|(_, name)| name.into());
    if let Some((at, _)) = together.next() {
        reader.error(&at, "`together_with` accepts only one group");
    }

    let apart = reader.one_or_more(&fields.get("apart_from"));
    Rules {
        floats: fields.has("hosts"),
        apart_from: apart.into_iter().map(|(_, name)| name.into()).collect(),
        together_with,
        test: Some(test).filter(|test| !test.checks.is_empty()),
        level: processes.level.clone(),
    }
}

/// Makes `apart_from` symmetric, and reports rules that cannot be satisfied. `locations` is indexed by
/// [`Group::position`].
pub(super) fn resolve(
    reader: &mut Reader,
    groups: &mut Groups,
    resources: &Resources,
    locations: &[Location],
) {
    // The loop reads a copy, because it changes the other groups.
    for group in groups.clone().values() {
        let at = &locations[group.position];
        let Rules { floats, apart_from, together_with, .. } = &group.rules;
        for other in apart_from.iter().chain(together_with) {
            if *other == group.id || !groups.contains_key(other) {
                let known = groups.keys().filter(|id| **id != group.id).map(GroupId::as_str);
                reader.unknown(at, format!("there is no other group {other:?}"), other.as_str(), known);
            }
        }

        for other in apart_from {
            if let Some(other) = groups.get_mut(other) {
                Arc::make_mut(other).rules.apart_from.insert(group.id.clone());
            }
        }

        if let Some(leader) = together_with.as_ref().and_then(|leader| groups.get(leader))
            && let Some(reason) = cannot_follow(group, leader, groups)
        {
            reader.error(&at.key("together_with"), reason);
        }

        // A group floats if it has `hosts` in place of a `home_host`.
        if *floats {
            check_has_no_device(reader, group, resources, at);
        }
    }
}

/// A group with `hosts` is probed only where it has run, so a device that is mounted elsewhere would go
/// unnoticed.
fn check_has_no_device(reader: &mut Reader, group: &Group, resources: &Resources, at: &Location) {
    let mut members = group.members.iter().filter_map(|member| resources.get(member));
    if let Some(member) = members.find(|member| has_device(&member.spec)) {
        let message = format!(
            "`hosts` cannot be used here: {} has a device, so it must be probed on every host that can \
             access the device",
            member.spec.id
        );
        reader.error_with_hint(&at.key("hosts"), message, "use `home_host` and `failover_hosts`".to_owned());
    }
}

/// Returns the reason why `group` cannot always run on the host of `leader`.
fn cannot_follow(group: &Group, leader: &Group, groups: &Groups) -> Option<String> {
    let id = &leader.id;
    if let Some(first) = &leader.rules.together_with {
        return Some(format!(
            "{id} has `together_with: {first}` itself; name a group that has no `together_with`"
        ));
    }

    // The leader's other followers run on its host too.
    let avoids_leaders_host = group.rules.apart_from.iter().any(|other| {
        other == id || groups.get(other).is_some_and(|other| other.rules.together_with.as_ref() == Some(id))
    });
    if avoids_leaders_host || leader.rules.apart_from.contains(&group.id) {
        return Some("`together_with` contradicts `apart_from`".to_owned());
    }

    let own_hosts: BTreeSet<&HostId> = group.hosts().collect();
    let host = leader.hosts().find(|host| !own_hosts.contains(host))?;
    Some(format!("{id} may run on {host}, but {} may not, so they cannot stay together", group.id))
}

#[cfg(test)]
mod tests {
    #[test]
    fn invalid_placement_rules_are_rejected() {
        for (group, expected) in [
            ("root: ost, hosts: any", "ost has a device"),
            ("name: g, hosts: any, home_host: a, processes: []", "cannot be used in a group with `hosts`"),
            ("name: g, hosts: [], processes: []", "no host to run on"),
            ("name: g, hosts: any, apart_from: wob, processes: []", "did you mean web?"),
            ("name: g, hosts: a, together_with: web, processes: []", "web may run on b, but g may not"),
            (
                "name: g, hosts: any, together_with: web, apart_from: web, processes: []",
                "contradicts `apart_from`",
            ),
            ("name: g, hosts: any, level: test, processes: []", "a group cannot stay in the level test"),
            ("name: g, hosts: any, processes: [{name: ../p, command: x}]", "letters, digits"),
            ("name: g, hosts: any, processes: [{name: ost, command: x}]", "ost is already defined"),
            (
                "name: g, hosts: any, processes: [{name: p, levels: stop, command: x}]",
                "respawn is not allowed",
            ),
            ("name: g, hosts: any, processes: [{name: p}]", "a shell command is required"),
        ] {
            let text = format!(
                "hosts: [{{hostname: a}}, {{hostname: b}}]
resources: [{{name: ost, kind: lustre/Lustre}}]
resource_groups: [{{name: web, hosts: any, processes: []}}, {{{group}}}]"
            );
            let problems = crate::config::load(&text, "f").unwrap_err();
            assert!(
                problems.iter().any(|problem| problem.to_string().contains(expected)),
                "{group}: {problems:?}"
            );
        }
    }
}
