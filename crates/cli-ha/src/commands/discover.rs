//! `ctool fs discover`: probes servers over ssh and prints an HA configuration for their Lustre targets.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::text::{hosts, one_line};
use coordinatool_system::program;
use coordinatool_system::program::{Keep, Run, RunError};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use crate::discover::parse::{Found, Ldev};
use crate::discover::{layout, parse, yaml};
use crate::options::DiscoverOptions;
use crate::outcome::Outcome;

/// Maximum number of hosts that are probed at the same time.
const MAX_PARALLEL_PROBES: usize = 16;

/// Limit for the output of the probe script on one host.
const MAX_OUTPUT_BYTES: usize = 16 << 20;

/// Probes the hosts and prints the configuration. Fails if a host cannot be probed or a target may be
/// missing, but still prints the partial result.
pub async fn run(options: &DiscoverOptions, verbose: bool) -> Outcome {
    let names = match hosts(&options.hosts) {
        Ok(names) => names,
        Err(error) => return Outcome::usage(&error),
    };
    // ssh would read such a name as an option.
    if let Some(name) = names.iter().find(|name| name.starts_with('-')) {
        return Outcome::usage(format!("invalid host name {name:?}: it must not start with '-'"));
    }

    // An `ldev.conf` on this host adds targets and failover hosts to those that the probes find.
    let ldev = match options.ldev.as_deref().map(read_ldev_conf).transpose() {
        Ok(ldev) => ldev.unwrap_or_default(),
        Err(error) => return Outcome::failed(error),
    };
    ldev.warnings.iter().for_each(|warning| print_error(warning));
    let mut is_incomplete = ldev.incomplete;

    // The probes run in parallel. One that fails does not stop the others.
    let mut found_by_host: Vec<(String, Found)> = Vec::new();
    for (host, probe) in names.iter().zip(start_probes(&names, options)) {
        match probe.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(found) => {
                if verbose {
                    let (mounts, pools) = (found.mounts.len(), found.pools.len());
                    print_error(&format!("{host}: found {mounts} mounted targets and {pools} pools"));
                }
                is_incomplete |= found.incomplete;
                found_by_host.push((host.clone(), found));
            }
            Err(error) => {
                print_error(&format!("cannot probe {host}: {error}"));
                is_incomplete = true;
            }
        }
    }

    let mount_directory = options.mountpoints.trim_end_matches('/');
    let (groups, warnings) = layout::groups(&found_by_host, &ldev.lines, mount_directory);
    warnings.iter().for_each(|warning| print_error(warning));
    if groups.is_empty() {
        print_error("no Lustre target was found");
    }

    let probed_hosts: Vec<String> = found_by_host.into_iter().map(|(host, _)| host).collect();
    print(&yaml::render(&probed_hosts, &groups));
    if is_incomplete { Outcome::Failed } else { Outcome::Done }
}

fn read_ldev_conf(path: &Path) -> Result<Ldev> {
    let name = path.display().to_string();
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {name}"))?;
    Ok(parse::ldev_conf(&text, &name))
}

/// Starts one task per host, of which [`MAX_PARALLEL_PROBES`] run at a time.
fn start_probes(hosts: &[String], options: &DiscoverOptions) -> Vec<JoinHandle<Result<Found>>> {
    let slots = Arc::new(Semaphore::new(MAX_PARALLEL_PROBES));
    let timeout = Duration::from_secs(options.timeout);
    let mut tasks = Vec::new();
    for host in hosts {
        let slots = Arc::clone(&slots);
        let host = host.clone();
        let ssh = options.ssh_command.clone();
        tasks.push(tokio::spawn(async move {
            let _slot = slots.acquire().await;
            probe_host(&ssh, &host, timeout).await
        }));
    }
    tasks
}

/// Runs the probe script on one host over ssh and parses its output.
async fn probe_host(ssh: &str, host: &str, limit: Duration) -> Result<Found> {
    let mut words = ssh.split_whitespace();
    let program = words.next().unwrap_or("ssh");
    let mut command = program::command(program);
    command.args(words);
    command.args(["-o", "BatchMode=yes", "-o", "ConnectTimeout=15", host, "sh", "-s"]);

    let run = program::run(&mut command, parse::SCRIPT.as_bytes(), Keep::All(MAX_OUTPUT_BYTES), limit).await;
    let Run { status, output, errors } = run.map_err(|error| match error {
        RunError::Start(error) => format!("cannot run {program}: {error}"),
        RunError::Read(error) => error.to_string(),
        RunError::Timeout => {
            format!("timed out after {} s; check the host or raise --timeout", limit.as_secs())
        }
        RunError::TooMuch(max_bytes) => format!("the output exceeds the limit of {max_bytes} bytes"),
    })?;

    let stderr = one_line(&errors.text());
    let stderr = if stderr.is_empty() { stderr } else { format!(": {stderr}") };
    if !status.success() {
        return Err(format!("{program} failed ({status}){stderr}").into());
    }
    parse::output(&output.text()).map_err(|error| format!("{error}{stderr}").into())
}
