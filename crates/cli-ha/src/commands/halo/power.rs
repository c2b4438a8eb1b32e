//! `halo power`: controls power through the manager, or with `-f` through a local fence agent.

use std::io::{BufRead, Read};
use std::process::Stdio;
use std::time::Duration;

use coordinatool_base::error::{Context, Error, Result};
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::say;
use coordinatool_cli_common::text::{hosts, one_line};
use coordinatool_ha_api::command::Accepted;
use coordinatool_ha_api::status::Status;
use coordinatool_system::fence_path::AgentPath;
use coordinatool_system::program;
use coordinatool_system::program::{Keep, Run, RunError};

use crate::commands::submit::{CommandRequest, wait};
use crate::options::PowerAction;
use crate::options::halo::Power;
use crate::outcome::{Completion, Outcome, is_unreachable};
use crate::output::halo::{fail, print_unprefixed};

const AGENT_TIMEOUT: Duration = Duration::from_secs(120);
/// A fence agent's error output is truncated to this size.
const MAX_OUTPUT_BYTES: usize = 64 << 10;
const MAX_PASSWORD_BYTES: u64 = 4096;

/// Runs the power action on the hosts, one after another. A failure for one host does not stop the others,
/// but an unreachable manager does.
pub(crate) async fn run(api: &Api, power: &Power) -> Outcome {
    let names = match host_names(api, power).await {
        Ok(names) => names,
        Err(outcome) => return outcome,
    };

    // With `-f`, this program runs the fence agent itself, and needs no manager.
    let agent = match power.fence_agent.as_ref().map(|name| LocalFenceAgent::new(name, power)).transpose() {
        Ok(agent) => agent,
        Err(error) => return Outcome::usage(&error),
    };

    let is_query = power.action == PowerAction::Status;
    let mut outcome = Outcome::Done;
    for name in &names {
        let is_on_afterwards = match &agent {
            Some(agent) => agent.run(name, power.action).await,
            None => through_manager(api, name, power.action).await,
        };

        // The wording is HALO's, which uses the word "fence" for both powering on and powering off.
        match is_on_afterwards {
            Ok(is_on) if is_query => say(&format!("{name} is {}", if is_on { "on" } else { "off" })),
            Ok(_) => print_unprefixed(&format!("{name} Fence: Success")),
            Err(PowerError::NoManager(error)) => {
                return Outcome::failed(format!("{error}; use -f to run a fence agent without a manager"));
            }
            Err(PowerError::Failed(error)) if is_query => {
                outcome = fail(&format!("Could not determine power status for {name}, {error}"));
            }
            Err(PowerError::Failed(error)) => {
                outcome = fail(&format!("{name} Fence result: Failure: {error}"))
            }
        }
    }
    outcome
}

/// Returns the hosts on the command line. Only a query through the manager defaults to all hosts.
async fn host_names(api: &Api, power: &Power) -> Result<Vec<String>, Outcome> {
    let names = hosts(&power.hosts).map_err(Outcome::usage)?;
    if !names.is_empty() {
        return Ok(names);
    }

    if power.action != PowerAction::Status || power.fence_agent.is_some() {
        return Err(fail(&format!("Must specify host names to perform action \"{}\".", power.action.word())));
    }
    let status: Status = api.get("/api/v1/ha/status").await.map_err(Outcome::failed)?;
    Ok(status.hosts.iter().map(|host| host.id.to_string()).collect())
}

enum PowerError {
    /// The manager is unreachable, so the action would fail for the remaining hosts too.
    NoManager(ApiError),
    Failed(Error),
}

fn failed(error: impl Into<Error>) -> PowerError {
    PowerError::Failed(error.into())
}

/// Runs a power action through the manager. Returns whether the host is on afterwards.
async fn through_manager(api: &Api, host: &str, action: PowerAction) -> Result<bool, PowerError> {
    let request = CommandRequest::host(host, "power").with("action", action.word());
    let accepted: Accepted = match request.post(api).await.map_err(ApiError::from) {
        Ok(accepted) => accepted,
        Err(error) if is_unreachable(&error) => return Err(PowerError::NoManager(error)),
        Err(error) => return Err(failed(error)),
    };

    if let Some(id) = accepted.command
        && let Completion::Failed(reason) = wait(api, id, |_| {}).await.map_err(failed)?
    {
        return Err(failed(reason));
    }

    match action {
        PowerAction::On => Ok(true),
        PowerAction::Off => Ok(false),
        PowerAction::Status => is_recorded_as_on(api, host).await.map_err(failed),
    }
}

/// Returns the power state that the host's fence devices last reported to the manager.
async fn is_recorded_as_on(api: &Api, host: &str) -> Result<bool> {
    let status: Status = api.get("/api/v1/ha/status").await?;
    let host = status.hosts.into_iter().find(|known| known.id.as_str() == host);
    let power = host.and_then(|host| host.power).ok_or("its fence devices reported no power state")?;
    power.is_on().ok_or_else(|| one_line(&power.said).into())
}

/// Returns the password `given`, or the first line of standard input for `-`. Other users can see a password
/// on the command line.
fn read_password(given: &str) -> Result<String> {
    if given != "-" {
        return Ok(given.to_owned());
    }

    let mut line = String::new();
    let mut input = std::io::stdin().lock().take(MAX_PASSWORD_BYTES);
    input.read_line(&mut line).context("cannot read the password from standard input")?;
    match line.trim_end_matches(['\r', '\n']) {
        "" => Err("no password was given on standard input".into()),
        password => Ok(password.to_owned()),
    }
}

/// A fence agent, invoked in the same way as HALO does.
struct LocalFenceAgent {
    program: String,
    login: Option<(String, String)>,
}

impl LocalFenceAgent {
    fn new(name: &str, power: &Power) -> Result<Self> {
        match (name, &power.username, &power.password) {
            ("powerman", _, _) => Ok(Self { program: "fence_powerman".to_owned(), login: None }),
            ("redfish", Some(name), Some(password)) => {
                let login = Some((name.clone(), read_password(password)?));
                Ok(Self { program: "fence_redfish".to_owned(), login })
            }
            ("redfish", _, _) => Err("-f redfish requires -l NAME and -p PASSWORD".into()),
            (other, _, _) => Err(format!("unsupported fence agent {other}; use powerman or redfish").into()),
        }
    }

    /// Returns the agent's standard input (see HALO a0fa0b9 and the fence-agents API).
    fn input(&self, host: &str, action: PowerAction) -> String {
        let action = action.word();
        match &self.login {
            None => format!("ipaddr=localhost\naction={action}\nplug={host}\n"),
            Some((name, password)) => format!(
                "ipaddr={host}\naction={action}\nusername={name}\npassword={password}\nssl-insecure=true\n"
            ),
        }
    }

    /// Runs the agent and returns whether the host is on. For `status`, exit code 0 means on and 2 means off.
    async fn run(&self, host: &str, action: PowerAction) -> Result<bool, PowerError> {
        let program = AgentPath::from_environment().find(&self.program).map_err(failed)?;
        let mut command = program::command(program);
        let input = self.input(host, action);
        command.stdout(Stdio::null());

        let run =
            program::run(&mut command, input.as_bytes(), Keep::First(MAX_OUTPUT_BYTES), AGENT_TIMEOUT).await;
        let Run { status, errors, .. } = run.map_err(|error| match error {
            RunError::Start(error) => failed(format!("cannot run {}: {error}", self.program)),
            RunError::Timeout => {
                failed(format!("{} timed out after {} s", self.program, AGENT_TIMEOUT.as_secs()))
            }
            error => failed(error),
        })?;

        match (action, status.code()) {
            (PowerAction::Status | PowerAction::On, Some(0)) => Ok(true),
            (PowerAction::Status, Some(2)) | (PowerAction::Off, Some(0)) => Ok(false),
            _ => Err(failed(format!("{status}: {}", one_line(&errors.text())))),
        }
    }
}
