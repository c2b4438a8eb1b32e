//! Runs `failover_evict_command` for a predecessor whose host is silent.
//!
//! An MDT's coordinator thread waits for the reply to each list of requests that it sends
//! (`do_set_info_async` in `mdt_hsm_agent_send`). Once it has sent a list to a silent host, it delivers
//! nothing to any copytool until that client is evicted. Lustre does that by itself only after about 100
//! seconds.

use std::io;
use std::time::Duration;

use coordinatool_hsm_core::failover::Predecessor;
use coordinatool_system::logging::NOTICE;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::reconcile::command;

/// A host counts as silent if it does not respond within this time. It covers one retransmission of the SYN.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The placeholder for the UUID of the Lustre client.
pub(crate) const CLIENT_PLACEHOLDER: &str = "{client}";

/// Runs the command if the predecessor's host is silent. A host that responds is left alone: its kernel still
/// answers the MDTs, and an eviction would fail the I/O of its other programs.
pub(crate) async fn evict_if_silent(template: Vec<String>, predecessor: Predecessor) {
    let Predecessor { name, lustre_client, address } = predecessor;
    let (Some(client), Some(address)) = (lustre_client, address) else { return };
    let Some(argv) = fill_in(&template, &client) else {
        return tracing::error!("not evicting {name}: its Lustre client UUID in redis is not valid");
    };
    if !is_silent(&address).await {
        return;
    }

    tracing::warn!(
        "the host of {name} does not respond; running failover_evict_command for its Lustre client {client}"
    );
    match command::run(&argv, COMMAND_TIMEOUT, async |_output: &[u8]| {}).await {
        Ok(()) => tracing::info!(target: NOTICE, "failover_evict_command has succeeded for {name}"),
        Err(error) => {
            tracing::error!(
                "failover_evict_command for {name}: {error}; new requests may wait until Lustre evicts the \
                 client of {name}"
            )
        }
    }
}

/// Returns the command with `client` in place of the placeholder, or `None` unless `client` looks like a
/// UUID. The value comes from redis, and `ssh` passes it to a shell.
fn fill_in(template: &[String], client: &str) -> Option<Vec<String>> {
    let is_uuid = client.starts_with(|first: char| first.is_ascii_hexdigit())
        && client.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    if !is_uuid {
        return None;
    }
    Some(template.iter().map(|word| word.replace(CLIENT_PLACEHOLDER, client)).collect())
}

/// Returns `true` only if the host is known not to respond. A refused connection is a response.
async fn is_silent(address: &str) -> bool {
    let Ok(Ok(found)) = timeout(PROBE_TIMEOUT, lookup_host(address)).await else { return false };
    let found: Vec<_> = found.collect();
    match timeout(PROBE_TIMEOUT, TcpStream::connect(&found[..])).await {
        Ok(Ok(_)) => false,
        Ok(Err(error)) => matches!(error.kind(), io::ErrorKind::HostUnreachable | io::ErrorKind::TimedOut),
        Err(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use socket2::{Domain, Socket, Type};

    use super::*;

    #[test]
    fn only_a_uuid_is_passed_to_the_command() {
        let template = ["ssh".to_owned(), "evict_client={client}".to_owned()];
        assert_eq!(fill_in(&template, "5d0c-9f0e").unwrap(), ["ssh", "evict_client=5d0c-9f0e"]);
        for bad in ["", "-a", "a;reboot", "nid:10.0.0.1@tcp", "a b"] {
            assert_eq!(fill_in(&template, bad), None, "{bad}");
        }
    }

    #[tokio::test]
    async fn the_command_runs_only_for_a_host_that_does_not_respond() {
        let directory = tempfile::tempdir().unwrap();
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        let address = socket.local_addr().unwrap().as_socket().map(|address| address.to_string());
        let evicts = async |client: &str| {
            let template = vec!["touch".to_owned(), format!("{}/{{client}}", directory.path().display())];
            let predecessor = Predecessor {
                name: "hsm1".into(),
                lustre_client: Some(client.into()),
                address: address.clone(),
            };
            evict_if_silent(template, predecessor).await;
            directory.path().join(client).exists()
        };
        assert!(!evicts("a1").await, "the daemon was killed, so the connection is refused");
        socket.listen(0).unwrap();
        assert!(!evicts("a2").await, "the daemon hangs, so the kernel accepts the connection");
        // That connection has filled the listen queue, so the kernel now drops packets like a silent host.
        assert!(evicts("a3").await);
    }
}
