//! Parses a group's placement rules: `hosts`, `apart_from`, `together_with` and `test`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::config::nodeset::NodeSet;
use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_yaml::{Field, Location, Reader};

use super::exclusivity::Exclusivity;
use super::groups::{Groups, Resources};
use super::host::{Hosts, UnknownHost};
use super::model::{Group, Rules, Test};
use super::processes::Processes;
use crate::process::Check;

/// The default of both `test_interval` and `test_timeout`.
const DEFAULT_TEST_TIME: Duration = Duration::from_secs(60);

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
            reader.error_with_suggestion(&at, message, &text, all.names().chain(["any"]));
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

/// Parses the test that a host must pass to run a group. Returns `None` if the test has no command. The
/// checks from the group's `processes` run first, followed by the commands of the key `test`. Every command
/// of the key `test` must succeed.
fn read_test(reader: &mut Reader, fields: &Field<'_>, processes: &Processes) -> Option<Test> {
    let mut checks = processes.checks.clone();
    for (_, command) in reader.one_or_more(&fields.get("test")) {
        checks.push(Check { command, counts: true });
    }

    let interval = reader.duration(&fields.get("test_interval"), Duration::ZERO).unwrap_or(DEFAULT_TEST_TIME);
    let timeout =
        reader.duration(&fields.get("test_timeout"), Duration::from_millis(10)).unwrap_or(DEFAULT_TEST_TIME);
    if checks.is_empty() {
        return None;
    }
    Some(Test { checks, cleanup: processes.stop.clone(), interval, timeout })
}

/// Parses the placement rules of a group. The names of other groups are checked later, by `resolve`.
pub(super) fn read(reader: &mut Reader, fields: &Field<'_>, processes: &Processes) -> Rules {
    let test = read_test(reader, fields, processes);

    let mut together = reader.one_or_more(&fields.get("together_with")).into_iter();
    let together_with = together.next().map(|(_, name)| name.into());
    if let Some((at, _)) = together.next() {
        reader.error(&at, "`together_with` accepts only one group");
    }

    let apart = reader.one_or_more(&fields.get("apart_from"));
    Rules {
        // A group with the key `hosts` has no home host, and may run on any of the listed hosts.
        floats: fields.has("hosts"),
        apart_from: apart.into_iter().map(|(_, name)| name.into()).collect(),
        together_with,
        test,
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
        let Rules { floats: has_no_home_host, apart_from, together_with, .. } = &group.rules;
        for other in apart_from.iter().chain(together_with) {
            if *other == group.id || !groups.contains_key(other) {
                let known = groups.keys().filter(|id| **id != group.id).map(GroupId::as_str);
                reader.error_with_suggestion(
                    at,
                    format!("there is no other group {other:?}"),
                    other.as_str(),
                    known,
                );
            }
        }

        // Add the reverse of each `apart_from` rule, so that the rule applies no matter which group starts
        // first.
        for other in apart_from {
            if let Some(other) = groups.get_mut(other) {
                Arc::make_mut(other).rules.apart_from.insert(group.id.clone());
            }
        }

        if let Some(companion) = together_with.as_ref().and_then(|companion| groups.get(companion))
            && let Some(reason) = why_not_together(group, companion, groups)
        {
            reader.error(&at.key("together_with"), reason);
        }

        if *has_no_home_host {
            check_has_no_device(reader, group, resources, at);
        }
    }
}

/// Reports an error if a group with the key `hosts` has a device. Such a group is probed only on the hosts
/// where it has run, so the manager would not notice that the device is mounted elsewhere.
fn check_has_no_device(reader: &mut Reader, group: &Group, resources: &Resources, at: &Location) {
    let mut members = group.members.iter().filter_map(|member| resources.get(member));
    if let Some(member) = members.find(|member| !Exclusivity::of(&member.spec).allows_group_with_hosts()) {
        let message = format!(
            "`hosts` cannot be used here: {} has a device, so it must be probed on every host that can \
             access the device",
            member.spec.id
        );
        reader.error_with_hint(&at.key("hosts"), message, "use `home_host` and `failover_hosts`".to_owned());
    }
}

/// Returns the reason why `group` cannot always run on the host of `companion`.
fn why_not_together(group: &Group, companion: &Group, groups: &Groups) -> Option<String> {
    let id = &companion.id;
    if let Some(first) = &companion.rules.together_with {
        return Some(format!(
            "{id} already has `together_with: {first}`, and chains are not allowed; name a group that has no \
             `together_with`"
        ));
    }

    // Every group whose `together_with` names the companion runs on the companion's host. So `group` cannot
    // be apart from such a group either.
    let avoids_companions_host = group.rules.apart_from.iter().any(|other| {
        other == id || groups.get(other).is_some_and(|other| other.rules.together_with.as_ref() == Some(id))
    });
    if avoids_companions_host || companion.rules.apart_from.contains(&group.id) {
        return Some("`together_with` contradicts `apart_from`".to_owned());
    }

    let own_hosts: BTreeSet<&HostId> = group.hosts().collect();
    let host = companion.hosts().find(|host| !own_hosts.contains(host))?;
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
