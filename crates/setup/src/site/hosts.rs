//! Reads the key `hosts`, and checks that the roles fit together.

use coordinatool_yaml::{Field, Reader};

use super::values::host_names;
use super::{MIN_QUORUM_HOSTS, Role, Site};

/// Fills in the hosts of each role, including the roles that have a default.
pub(super) fn read(reader: &mut Reader, hosts: &Field<'_>, site: &mut Site) {
    reader.mapping_with_keys(hosts.clone(), &Role::ALL.map(Role::key));
    for role in Role::ALL {
        if let Some(field) = hosts.find(role.key()) {
            site.hosts.insert(role, host_names(reader, &field));
        }
    }

    // An invalid list would make the checks below report errors that do not exist.
    if !reader.errors.is_empty() {
        return;
    }
    add_defaults(site);

    if site.all_hosts().is_empty() {
        reader.error(&hosts.at, "no role has a host");
    }
    for (role, message) in conflicts(site) {
        reader.error(&hosts.get(role.key()).at, message);
    }
}

fn add_defaults(site: &mut Site) {
    if !site.hosts.contains_key(&Role::Redis)
        && site.hosts(Role::Hsm).len() > 1
        && let Some(managers) = site.hosts(Role::Managers).get(..MIN_QUORUM_HOSTS)
    {
        site.hosts.insert(Role::Redis, managers.to_vec());
    }

    if !site.hosts.contains_key(&Role::Admin) {
        let first_role =
            [Role::Managers, Role::Hsm, Role::Policy, Role::Web].into_iter().find(|role| site.uses(*role));
        site.hosts.insert(Role::Admin, first_role.map(|role| site.hosts(role).to_vec()).unwrap_or_default());
    }
}

/// Returns each role whose hosts cannot work in this site, with the reason.
fn conflicts(site: &Site) -> Vec<(Role, String)> {
    let mut conflicts = Vec::new();
    let mut report = |role, message: &str| conflicts.push((role, message.to_owned()));
    let has_servers = !site.servers().is_empty();

    if site.hosts(Role::Managers).len() == 2 {
        report(
            Role::Managers,
            "two managers lose their majority when either fails; list one manager, or at least three",
        );
    }
    if site.uses(Role::Managers) && !has_servers {
        report(Role::Managers, "the managers have no Lustre server to manage; add `mds` or `oss`");
    }
    if let Some(host) = site.hosts(Role::Managers).iter().find(|host| site.is_server(host)) {
        report(
            Role::Managers,
            &format!(
                "{host} is also a Lustre server, and a manager cannot fence itself; choose another host"
            ),
        );
    }

    let has_standby = site.hosts(Role::Hsm).len() > 1;
    if has_standby && !site.uses(Role::Redis) {
        report(Role::Hsm, "standby daemons need redis; add `redis` or `managers` with three hosts");
    }
    if has_standby && !site.uses(Role::Mds) {
        report(
            Role::Hsm,
            "a standby daemon must read the MDTs' request lists after a takeover; \
             add `mds` with the metadata servers",
        );
    }
    if site.uses(Role::Redis) && site.hosts(Role::Redis).len() < MIN_QUORUM_HOSTS {
        report(Role::Redis, "Sentinel needs at least three hosts");
    }

    for role in [Role::Redis, Role::Movers] {
        if site.uses(role) && !site.uses(Role::Hsm) {
            report(role, "this role needs an HSM daemon; add `hsm`");
        }
    }
    if site.uses(Role::Web) && !has_servers && !site.uses(Role::Hsm) && !site.uses(Role::Policy) {
        report(Role::Web, "the web UI has nothing to show; add `mds`, `oss`, `hsm` or `policy`");
    }
    conflicts
}
