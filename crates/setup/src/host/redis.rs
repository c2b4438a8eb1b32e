//! Queries and controls redis and Sentinel with `redis-cli`. Valkey has the same commands.

use std::time::Duration;

use coordinatool_base::error::Result;

use super::program::{QUERY_TIMEOUT, command, is_installed, retry, retry_for, run};
use crate::bundle::Bundle;
use crate::plan::Purpose;
use crate::plan::seeds::MASTER_NAME;
use crate::service::{REDIS_PORT, SENTINEL_PORT};

/// `redis-cli` has no timeout of its own for a silent host.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
const RELOAD_TIMEOUT: Duration = Duration::from_secs(15);
/// Sentinel supports host names, which the certificates contain, since this version.
const MIN_VERSION: (u32, u32) = (6, 2);

fn client_program() -> &'static str {
    if is_installed("valkey-cli") { "valkey-cli" } else { "redis-cli" }
}

/// Returns the lines of the reply. The password is in the environment, where other users cannot read it.
async fn ask(bundle: &Bundle, host: &str, port: u16, words: &[&str]) -> Result<Vec<String>> {
    let [authority, certificate, key] = Purpose::Redis.files();
    let tls = ["--tls", "--cacert", &authority, "--cert", &certificate, "--key", &key];
    // With `-e`, an error reply makes the program fail.
    let mut client = command(client_program(), &["-e", "-h", host, "-p", &port.to_string()]);
    client.args(tls).args(words).env("REDISCLI_AUTH", bundle.redis_password.as_deref().unwrap_or_default());
    Ok(run(&mut client, COMMAND_TIMEOUT).await?.lines().map(str::to_owned).collect())
}

/// Returns the installed version if it is too old.
pub(super) async fn outdated_version() -> Option<String> {
    let output = run(&mut command("redis-server", &["--version"]), QUERY_TIMEOUT).await.ok()?;
    let version = output.split(' ').find_map(|word| word.strip_prefix("v="))?;
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    if (numbers.next()??, numbers.next()??) < MIN_VERSION { Some(version.to_owned()) } else { None }
}

/// Returns whether a redis server with the package's configuration runs on this host and holds data.
pub(super) async fn default_server_has_keys() -> bool {
    let keyspace = run(&mut command(client_program(), &["INFO", "keyspace"]), COMMAND_TIMEOUT).await;
    keyspace.is_ok_and(|keyspace| keyspace.lines().any(|line| line.starts_with("db")))
}

/// Asks the other redis servers for the master. Returns `None` if none responds, as in a new site.
///
/// It does not ask the Sentinels, because one with Debian's default configuration never answers a TLS client.
pub(super) async fn present_master(bundle: &Bundle) -> Option<String> {
    for host in bundle.members.redis.iter().filter(|host| **host != bundle.host) {
        match ask(bundle, host, REDIS_PORT, &["ROLE"]).await.as_deref() {
            Ok([role, ..]) if role == "master" => return Some(host.clone()),
            Ok([_, master, ..]) => return Some(master.clone()),
            _ => {}
        }
    }
    None
}

/// Makes redis read its certificate, key and authorities again. Its connections stay open.
pub(super) async fn reload_certificates(bundle: &Bundle) -> Result {
    let [_, certificate, _] = Purpose::Redis.files();
    let reload = async || {
        ask(bundle, &bundle.host, REDIS_PORT, &["CONFIG", "SET", "tls-cert-file", &certificate]).await
    };
    retry_for(RELOAD_TIMEOUT, reload).await.map(drop)
}

/// Succeeds if redis is the master, or a replica that has the master's data.
pub(super) async fn check_server(bundle: &Bundle) -> Result {
    let reply = ask(bundle, &bundle.host, REDIS_PORT, &["ROLE"]).await?;
    match &reply[..] {
        [role, ..] if role == "master" => Ok(()),
        [_, _, _, link, ..] if link == "connected" => Ok(()),
        _ => Err("redis is not connected to its master".into()),
    }
}

/// Succeeds if this Sentinel could replace the master.
pub(super) async fn check_sentinel(bundle: &Bundle) -> Result {
    ask(bundle, &bundle.host, SENTINEL_PORT, &["SENTINEL", "CKQUORUM", MASTER_NAME]).await?;
    let master = Master::query(bundle).await?;
    if !master.is_up || master.replicas == 0 {
        return Err("Sentinel sees no running master with a replica".into());
    }
    Ok(())
}

/// Makes this Sentinel forget the hosts that have left, which it would otherwise count for its majority.
pub(super) async fn forget_former_sentinels(bundle: &Bundle) -> Result {
    if Master::query(bundle).await?.other_sentinels < bundle.members.redis.len() {
        return Ok(());
    }

    // `SENTINEL RESET` also makes the Sentinel forget the replicas, which it can learn again only from a
    // running master. So check the master first.
    retry(async || check_sentinel(bundle).await).await?;
    ask(bundle, &bundle.host, SENTINEL_PORT, &["SENTINEL", "RESET", MASTER_NAME]).await?;
    retry(async || check_sentinel(bundle).await).await
}

/// The master as this host's Sentinel sees it.
struct Master {
    is_up: bool,
    replicas: usize,
    other_sentinels: usize,
}

impl Master {
    async fn query(bundle: &Bundle) -> Result<Self> {
        let reply = ask(bundle, &bundle.host, SENTINEL_PORT, &["SENTINEL", "MASTER", MASTER_NAME]).await?;
        let field = |name: &str| {
            let pair = reply.as_chunks().0.iter().find(|[key, _]| key == name);
            pair.map(|[_, value]| value.as_str()).ok_or_else(|| format!("Sentinel does not report {name}"))
        };
        Ok(Self {
            is_up: field("flags")? == "master",
            replicas: field("num-slaves")?.parse()?,
            other_sentinels: field("num-other-sentinels")?.parse()?,
        })
    }
}
