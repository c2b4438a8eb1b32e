//! Opens the ports of new services in firewalld's default zone.

use coordinatool_base::error::Result;

use super::program::{QUERY_TIMEOUT, command, is_installed, run};
use crate::service::Service;

const PROGRAM: &str = "firewall-cmd";

/// Returns those of `services` whose ports are closed. Without a running firewalld, there are none.
pub(super) async fn closed(services: Vec<Service>) -> Result<Vec<Service>> {
    let is_running = async || run(&mut command(PROGRAM, &["--state"]), QUERY_TIMEOUT).await.is_ok();
    if services.is_empty() || !is_installed(PROGRAM) || !is_running().await {
        return Ok(Vec::new());
    }

    let open = run(&mut command(PROGRAM, &["--permanent", "--list-services"]), QUERY_TIMEOUT).await?;
    let is_open = |name: &str| open.split_whitespace().any(|other| other == name);
    let is_closed = |service: &Service| service.firewall_services().iter().any(|(name, _)| !is_open(name));
    Ok(services.into_iter().filter(is_closed).collect())
}

/// The running firewalld may not know a service whose package is new, and a reload would discard the rules
/// that others have added at run time. So it gets port numbers, and the stored configuration gets the names.
pub(super) async fn open(services: &[Service]) -> Result {
    if services.is_empty() {
        return Ok(());
    }

    let ports = services.iter().flat_map(|service| service.ports());
    run(command(PROGRAM, &[]).args(ports.map(|port| format!("--add-port={port}/tcp"))), QUERY_TIMEOUT)
        .await?;

    let names = services.iter().flat_map(|service| service.firewall_services());
    let names = names.map(|(name, _)| format!("--add-service={name}"));
    run(command(PROGRAM, &["--permanent"]).args(names), QUERY_TIMEOUT).await.map(drop)
}
