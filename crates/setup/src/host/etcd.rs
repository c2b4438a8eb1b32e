//! Maintains this host's membership in etcd, through etcd's JSON gateway.

use std::path::Path;
use std::time::Duration;

use coordinatool_base::error::{Context, Result};
use coordinatool_http_client::{Connection, connect_tcp, connect_tls};
use coordinatool_tls::mover::server_name;
use coordinatool_tls::pki::{Endpoint, Role, Trust};
use hyper::Request;
use hyper::body::Bytes;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use super::program::retry;
use crate::bundle::Bundle;
use crate::plan::Purpose;
use crate::plan::seeds::{ClusterState, ETCD_DATA_DIRECTORY, peer_url};
use crate::service::ETCD_CLIENT_PORT;

/// A new member accepts connections, but does not respond until its cluster has a majority.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, Deserialize)]
struct Member {
    #[serde(rename = "ID")]
    id: String,
    /// Empty for a member that was added to a running cluster and has not started yet.
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs", default)]
    peer_urls: Vec<String>,
    /// Empty for a member that has never run.
    #[serde(rename = "clientURLs", default)]
    client_urls: Vec<String>,
}

impl Member {
    fn is_on(&self, host: &str) -> bool {
        self.peer_urls.contains(&peer_url(host))
    }
}

/// How a member without data starts.
pub(super) struct Admission {
    pub members: Vec<String>,
    pub state: ClusterState,
}

/// Sends a POST request if there is a body, and otherwise a GET request.
async fn call<T: DeserializeOwned>(host: &str, path: &str, body: Option<Value>) -> Result<T> {
    let exchange = async {
        let endpoint = Endpoint::open(Role::Manager, Purpose::EtcdClient.paths(), Trust::default())?;
        let stream = connect_tcp((host, ETCD_CLIENT_PORT)).await?;
        let stream = connect_tls(stream, server_name(host)?, endpoint.foreign_client_config().await?).await?;

        let request = if body.is_some() { Request::post(path) } else { Request::get(path) };
        let body = Bytes::from(body.map(|body| body.to_string()).unwrap_or_default());
        let request = request.header("host", host).body(body)?;
        let (status, response) = Connection::start(stream).await?.fetch(request, MAX_RESPONSE_BYTES).await?;
        if !status.is_success() {
            return Err(String::from_utf8_lossy(&response).trim().into());
        }
        Result::<T>::Ok(serde_json::from_slice(&response)?)
    };
    let result = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
    result.unwrap_or_else(|_| Err("no response".into())).with_context(|| format!("etcd on {host}"))
}

async fn members(host: &str) -> Result<Vec<Member>> {
    #[derive(Deserialize)]
    struct List {
        members: Vec<Member>,
    }
    Ok(call::<List>(host, "/v3/cluster/member/list", Some(json!({}))).await?.members)
}

/// Succeeds if the member on `host` is part of a majority.
pub(super) async fn check(host: &str) -> Result {
    call::<IgnoredAny>(host, "/health", None).await.map(drop)
}

pub(super) fn has_data() -> bool {
    Path::new(ETCD_DATA_DIRECTORY).join("member/wal").exists()
}

/// Moves the data of a member that has left out of the way, because etcd would refuse to join again with it.
pub(super) fn retire_data() -> Result {
    let retired = format!("{ETCD_DATA_DIRECTORY}.removed");
    if !has_data() {
        return Ok(());
    }
    if Path::new(&retired).exists() {
        std::fs::remove_dir_all(&retired).with_context(|| format!("cannot delete {retired}"))?;
    }
    std::fs::rename(ETCD_DATA_DIRECTORY, &retired)
        .with_context(|| format!("cannot rename {ETCD_DATA_DIRECTORY}"))
}

/// Prepares the cluster for this host, which has no data. If no other member responds, the cluster is new.
pub(super) async fn admit(bundle: &Bundle) -> Result<Admission> {
    for host in bundle.members.etcd.iter().filter(|host| **host != bundle.host) {
        if members(host).await.is_ok() {
            // etcd rejects a change of its members for some seconds after the previous one.
            return retry(async || admit_through(bundle, host).await).await;
        }
    }
    Ok(Admission { members: bundle.members.etcd.clone(), state: ClusterState::New })
}

async fn admit_through(bundle: &Bundle, contact: &str) -> Result<Admission> {
    remove_former_members(bundle, contact).await?;
    let present = members(contact).await?;
    let is_member = |host: &&String| **host == bundle.host || present.iter().any(|member| member.is_on(host));
    let members = bundle.members.etcd.iter().filter(is_member).cloned().collect();

    match present.iter().find(|member| member.is_on(&bundle.host)) {
        // This host is a member that has never run. Either the other members have started the new cluster
        // first, or an interrupted installation has added this host.
        Some(own) if own.client_urls.is_empty() => {
            let state = if own.name.is_empty() { ClusterState::Existing } else { ClusterState::New };
            return Ok(Admission { members, state });
        }
        // This host has lost its data, so remove it and add it again. Under its old member id, it could cast
        // votes that contradict what it had acknowledged before.
        Some(own) => remove(contact, own).await?,
        None => {}
    }
    let body = json!({"peerURLs": [peer_url(&bundle.host)]});
    call::<IgnoredAny>(contact, "/v3/cluster/member/add", Some(body)).await?;
    Ok(Admission { members, state: ClusterState::Existing })
}

/// Removes the members that the site no longer has.
pub(super) async fn remove_former_members(bundle: &Bundle, contact: &str) -> Result {
    for member in members(contact).await? {
        if !bundle.members.etcd.iter().any(|host| member.is_on(host)) {
            remove(contact, &member).await?;
        }
    }
    Ok(())
}

async fn remove(contact: &str, member: &Member) -> Result {
    call::<IgnoredAny>(contact, "/v3/cluster/member/remove", Some(json!({"ID": member.id}))).await.map(drop)
}

/// Succeeds if the other members keep a majority while this one restarts.
pub(super) async fn check_others_have_majority(bundle: &Bundle) -> Result {
    let majority = members(&bundle.host).await?.len() / 2 + 1;
    let mut healthy = 0;
    let mut errors = Vec::new();
    for host in bundle.members.etcd.iter().filter(|host| **host != bundle.host) {
        match check(host).await {
            Ok(()) => healthy += 1,
            Err(error) => errors.push(error.to_string()),
        }
    }

    if healthy < majority {
        let errors = errors.join("; ");
        return Err(format!(
            "while this member restarts, the other members of etcd would have no majority; \
             repair them first: {errors}"
        )
        .into());
    }
    Ok(())
}
