//! `ctool fs discover`: probes servers over ssh and generates an HA configuration for their Lustre targets.

mod disks;
pub mod layout;
pub mod parse;
pub mod yaml;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::text::{hosts, one_line};
use coordinatool_system::program;
use coordinatool_system::program::{Keep, Run, RunError};
use tokio::sync::Semaphore;

use self::parse::Found;
use super::Outcome;

/// Maximum number of hosts that are probed at the same time.
const MAX_PARALLEL_PROBES: usize = 16;
/// Limit for the output of the probe script on one host.
const MAX_OUTPUT_BYTES: usize = 16 << 20;

/// `discover`.
#[derive(Debug, Args)]
pub struct DiscoverOptions {
    /// Hosts: oss1, oss[1-4]
    #[arg(value_name = "HOST", required_unless_present = "ldev")]
    pub hosts: Vec<String>,
    /// Also use this ldev.conf, for targets, homes and partners
    #[arg(long, value_name = "FILE")]
    pub ldev: Option<PathBuf>,
    /// Where targets are mounted whose mount point cannot be seen
    #[arg(long, value_name = "DIR", default_value = "/mnt/lustre/local")]
    pub mountpoints: String,
    /// What is run to reach a host; options, the host and `sh -s` are appended
    #[arg(long, value_name = "COMMAND", default_value = "ssh")]
    pub ssh_command: String,
    /// How many seconds one host may take
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub timeout: u64,
}

/// Probes the hosts and prints the configuration. Fails if a host cannot be probed or a target may be
/// missing, but still prints the partial result.
pub async fn run(options: &DiscoverOptions, verbose: bool) -> Outcome {
    let names = match hosts(&options.hosts) {
        Ok(names) => names,
        Err(error) => return Outcome::usage(&error),
    };
    if let Some(name) = names.iter().find(|name| name.starts_with('-')) {
        return Outcome::usage(&format!("invalid host name {name:?}: it must not start with '-'"));
    }
    let mut outcome = Outcome::Done;
    let mut lines = Vec::new();
    if let Some(file) = &options.ldev {
        let shown = file.display().to_string();
        match std::fs::read_to_string(file) {
            Ok(text) => {
                let ldev = parse::ldev_conf(&text, &shown);
                lines = ldev.lines;
                ldev.warnings.iter().for_each(|warning| print_error(warning));
                if ldev.incomplete {
                    outcome = Outcome::Failed;
                }
            }
            Err(error) => return Outcome::failed(format!("cannot read {shown}: {error}")),
        }
    }
    let slots = Arc::new(Semaphore::new(MAX_PARALLEL_PROBES));
    let tasks: Vec<_> = names
        .iter()
        .map(|host| {
            let slots = slots.clone();
            let host = host.clone();
            let ssh = options.ssh_command.clone();
            let timeout = Duration::from_secs(options.timeout);
            tokio::spawn(async move {
                let _slot = slots.acquire().await;
                probe_host(&ssh, &host, timeout).await
            })
        })
        .collect();
    let mut found: Vec<(String, Found)> = Vec::new();
    for (host, task) in names.iter().zip(tasks) {
        match task.await.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(seen) => {
                if verbose {
                    print_error(&format!(
                        "{host}: found {} mounted targets and {} pools",
                        seen.mounts.len(),
                        seen.pools.len()
                    ));
                }
                if seen.incomplete {
                    outcome = Outcome::Failed;
                }
                found.push((host.clone(), seen));
            }
            Err(error) => outcome = Outcome::failed(format!("cannot probe {host}: {error}")),
        }
    }
    let (groups, warnings) = layout::groups(&found, &lines, options.mountpoints.trim_end_matches('/'));
    for warning in warnings {
        print_error(&warning);
    }
    if groups.is_empty() {
        print_error("no Lustre target was found");
    }
    let hosts: Vec<String> = found.into_iter().map(|(host, _)| host).collect();
    print(&yaml::render(&hosts, &groups));
    outcome
}

/// Runs the probe script on one host over ssh and parses its output.
async fn probe_host(ssh: &str, host: &str, limit: Duration) -> Result<Found, String> {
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
        return Err(format!("{program} failed ({status}){stderr}"));
    }
    parse::output(&output.text()).map_err(|error| format!("{error}{stderr}"))
}
