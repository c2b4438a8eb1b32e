//! Lists the connections between the hosts of a site.

use coordinatool_http_client::address::{HA_PORT, HSM_PORT};

use crate::probe::Address;
use crate::service::{
    AGENT_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT, MOVER_PORT, OBSERVER_PORT, POLICY_PORT, REDIS_PORT,
    SENTINEL_PORT,
};
use crate::site::{Role, Site};

/// The role that connects, the role that listens, and its ports.
const CONNECTIONS: [(Role, Role, &[u16]); 13] = [
    (Role::Redis, Role::Redis, &[REDIS_PORT, SENTINEL_PORT]),
    (Role::Managers, Role::Managers, &[ETCD_CLIENT_PORT, ETCD_PEER_PORT, HA_PORT]),
    (Role::Managers, Role::Mds, &[AGENT_PORT]),
    (Role::Managers, Role::Oss, &[AGENT_PORT]),
    (Role::Hsm, Role::Redis, &[REDIS_PORT, SENTINEL_PORT]),
    (Role::Hsm, Role::Mds, &[OBSERVER_PORT]),
    (Role::Movers, Role::Hsm, &[MOVER_PORT]),
    (Role::Policy, Role::Hsm, &[HSM_PORT]),
    (Role::Web, Role::Managers, &[HA_PORT]),
    (Role::Web, Role::Mds, &[OBSERVER_PORT]),
    (Role::Web, Role::Oss, &[OBSERVER_PORT]),
    (Role::Web, Role::Hsm, &[HSM_PORT]),
    (Role::Web, Role::Policy, &[POLICY_PORT]),
];

/// Returns the ports on other hosts to which the services of `host` connect.
pub(crate) fn needed_ports(site: &Site, host: &str) -> Vec<Address> {
    let mut addresses = Vec::new();
    for (_, role, ports) in CONNECTIONS.iter().filter(|(client, ..)| site.has_role(host, *client)) {
        for server in site.hosts(*role).iter().filter(|server| *server != host) {
            addresses.extend(ports.iter().map(|port| Address { host: server.clone(), port: *port }));
        }
    }
    addresses.sort();
    addresses.dedup();
    addresses
}
