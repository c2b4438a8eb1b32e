//! Writes the first configuration of redis, Sentinel and etcd.

use super::certificates::Purpose;
use crate::bundle::digest;
use crate::service::{ETCD_CLIENT_PORT, ETCD_PEER_PORT, REDIS_PORT, SENTINEL_PORT};

/// The name under which the Sentinels monitor the master.
pub(crate) const MASTER_NAME: &str = "coordinatool";

/// This is not the data directory of the distributions' packages, because etcd may already have created a
/// cluster of its own there.
pub(crate) const ETCD_DATA_DIRECTORY: &str = "/var/lib/etcd/coordinatool";

const REDIS_DIRECTORY_LINE: &str = "dir /var/lib/redis";

/// The length of a Sentinel's id (`CONFIG_RUN_ID_SIZE` in redis's server.h).
const SENTINEL_ID_DIGITS: usize = 40;

/// Returns the comment by which setup recognizes its own seed. redis keeps comments when it rewrites a file.
pub(crate) fn marker(site_id: &str) -> String {
    format!("# Written once by `ctool setup` for the site {site_id}. Keep this line.")
}

/// The first of `members` is the master, until [`with_master`] names another one.
pub(super) fn redis(site_id: &str, host: &str, members: &[String], password: &str) -> String {
    let seed = format!(
        "{}\
         tls-port {REDIS_PORT}\n\
         masterauth {password}\n\
         replica-announce-ip {host}\n\
         dbfilename coordinatool.rdb\n\
         appendfilename coordinatool.aof\n\
         appendonly yes\n\
         appendfsync always\n\
         maxmemory-policy noeviction\n",
        common_redis_lines(site_id, password)
    );
    with_master(&seed, host, members.first().map_or(host, String::as_str))
}

/// The Sentinel's id depends only on the site and the host. The other Sentinels therefore do not count a
/// reinstalled host twice when they compute their majority.
pub(super) fn sentinel(site_id: &str, host: &str, members: &[String], password: &str) -> String {
    let id: String = digest(&format!("{site_id} {host}")).chars().take(SENTINEL_ID_DIGITS).collect();
    let master = members.first().map_or(host, String::as_str);
    let quorum = members.len() / 2 + 1;
    format!(
        "{}\
         tls-port {SENTINEL_PORT}\n\
         sentinel myid {id}\n\
         sentinel resolve-hostnames yes\n\
         sentinel announce-hostnames yes\n\
         sentinel announce-ip {host}\n\
         sentinel monitor {MASTER_NAME} {master} {REDIS_PORT} {quorum}\n\
         sentinel auth-pass {MASTER_NAME} {password}\n\
         sentinel down-after-milliseconds {MASTER_NAME} 5000\n\
         sentinel failover-timeout {MASTER_NAME} 10000\n",
        common_redis_lines(site_id, password)
    )
}

fn common_redis_lines(site_id: &str, password: &str) -> String {
    let [authority, certificate, key] = Purpose::Redis.files();
    format!(
        "{}\n\
         {REDIS_DIRECTORY_LINE}\n\
         port 0\n\
         tls-replication yes\n\
         tls-ca-cert-file {authority}\n\
         tls-cert-file {certificate}\n\
         tls-key-file {key}\n\
         requirepass {password}\n",
        marker(site_id)
    )
}

/// Returns the seed of redis or Sentinel on `host`, for a group whose master is `master`.
pub(crate) fn with_master(seed: &str, host: &str, master: &str) -> String {
    let monitor = format!("sentinel monitor {MASTER_NAME} ");
    let mut is_sentinel = false;
    let mut text = String::new();
    for line in seed.lines().filter(|line| !line.starts_with("replicaof ")) {
        match line.strip_prefix(&monitor).and_then(|rest| rest.split_once(' ')) {
            Some((_, port_and_quorum)) => {
                is_sentinel = true;
                text += &format!("{monitor}{master} {port_and_quorum}\n");
            }
            None => text += &format!("{line}\n"),
        }
    }

    if !is_sentinel && master != host {
        text += &format!("replicaof {master} {REDIS_PORT}\n");
    }
    text
}

/// Returns the seed of redis or Sentinel for Valkey, which has another data directory.
pub(crate) fn for_valkey(seed: &str) -> String {
    seed.replace(REDIS_DIRECTORY_LINE, "dir /var/lib/valkey")
}

/// Whether a new etcd member forms a cluster with the others, or joins one that is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClusterState {
    New,
    Existing,
}

pub(super) fn etcd(site_id: &str, host: &str, members: &[String]) -> String {
    let [authority, certificate, key] = Purpose::Etcd.files();
    let seed = format!(
        "{}\n\
         ETCD_NAME={host}\n\
         ETCD_DATA_DIR={ETCD_DATA_DIRECTORY}\n\
         ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:{ETCD_CLIENT_PORT}\n\
         ETCD_LISTEN_PEER_URLS=https://0.0.0.0:{ETCD_PEER_PORT}\n\
         ETCD_ADVERTISE_CLIENT_URLS=https://{host}:{ETCD_CLIENT_PORT}\n\
         ETCD_INITIAL_ADVERTISE_PEER_URLS={}\n\
         ETCD_CLIENT_CERT_AUTH=true\n\
         ETCD_TRUSTED_CA_FILE={authority}\n\
         ETCD_CERT_FILE={certificate}\n\
         ETCD_KEY_FILE={key}\n\
         ETCD_PEER_CLIENT_CERT_AUTH=true\n\
         ETCD_PEER_TRUSTED_CA_FILE={authority}\n\
         ETCD_PEER_CERT_FILE={certificate}\n\
         ETCD_PEER_KEY_FILE={key}\n\
         ETCD_AUTO_COMPACTION_RETENTION=1h\n",
        marker(site_id),
        peer_url(host)
    );
    with_initial_cluster(&seed, members, ClusterState::New)
}

/// Replaces the settings with which an etcd member without data finds its cluster.
pub(crate) fn with_initial_cluster(seed: &str, members: &[String], state: ClusterState) -> String {
    let is_replaced = |line: &str| {
        line.starts_with("ETCD_INITIAL_CLUSTER=") || line.starts_with("ETCD_INITIAL_CLUSTER_STATE=")
    };
    let kept: String = seed.lines().filter(|line| !is_replaced(line)).flat_map(|line| [line, "\n"]).collect();

    let members: Vec<String> = members.iter().map(|host| format!("{host}={}", peer_url(host))).collect();
    let state = if state == ClusterState::New { "new" } else { "existing" };
    format!("{kept}ETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_CLUSTER_STATE={state}\n", members.join(","))
}

pub(crate) fn peer_url(host: &str) -> String {
    format!("https://{host}:{ETCD_PEER_PORT}")
}
