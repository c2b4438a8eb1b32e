//! `halo power`: controls power through the manager, or with `-f` through a local fence agent.

use std::io::{BufRead, Read};
use std::process::Stdio;
use std::time::Duration;

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::say;
use coordinatool_cli_common::text::{hosts, one_line};
use coordinatool_ha_model::command::Accepted;
use coordinatool_ha_model::status::Status;
use coordinatool_system::fence_path::AgentPath;
use coordinatool_system::program;
use coordinatool_system::program::{Keep, Run, RunError};

use super::options::Power;
use super::{fail, print_unprefixed};
use crate::Outcome;
use crate::act::{End, Order, is_unreachable, wait};
use crate::options::PowerAction;

const AGENT_TIMEOUT: Duration = Duration::from_secs(120);
/// A fence agent's error output is truncated to this size.
const MAX_OUTPUT_BYTES: usize = 64 << 10;
const MAX_PASSWORD_BYTES: u64 = 4096;

pub(super) async fn run(api: &Api, power: &Power) -> Outcome {
    let mut names = match hosts(&power.hosts) {
        Ok(names) => names,
        Err(error) => return Outcome::usage(&error),
    };
    if names.is_empty() {
        if power.action != PowerAction::Status || power.fence_agent.is_some() {
            return fail(&format!("Must specify host names to perform action \"{}\".", power.action.word()));
        }
        match api.get::<Status>("/api/v1/ha/status").await {
            Ok(status) => names = status.hosts.iter().map(|host| host.id.to_string()).collect(),
            Err(error) => return Outcome::failed(error),
        }
    }
    let agent = match power.fence_agent.as_ref().map(|name| Agent::new(name, power)).transpose() {
        Ok(agent) => agent,
        Err(error) => return Outcome::usage(&error),
    };
    let mut outcome = Outcome::Done;
    for name in &names {
        let result = match &agent {
            Some(agent) => agent.call(name, power.action).await,
            None => through_manager(api, name, power.action).await,
        };
        match (power.action, result) {
            (_, Err(PowerError::NoManager(error))) => {
                return Outcome::failed(format!("{error}; use -f to run a fence agent without a manager"));
            }
            (PowerAction::Status, Ok(on)) => say(&format!("{name} is {}", if on { "on" } else { "off" })),
            (_, Ok(_)) => print_unprefixed(&format!("{name} Fence: Success")),
            (PowerAction::Status, Err(PowerError::Failed(error))) => {
                outcome = fail(&format!("Could not determine power status for {name}, {error}"));
            }
            (_, Err(PowerError::Failed(error))) => {
                outcome = fail(&format!("{name} Fence result: Failure: {error}"));
            }
        }
    }
    outcome
}

enum PowerError {
    NoManager(String),
    Failed(String),
}

fn failed(error: impl ToString) -> PowerError {
    PowerError::Failed(error.to_string())
}

/// Runs a power action through the manager. Returns whether the host is on afterwards.
async fn through_manager(api: &Api, host: &str, action: PowerAction) -> Result<bool, PowerError> {
    let accepted = Order::host(host, "power")
        .with("action", action.word())
        .post::<Accepted>(api)
        .await
        .map_err(|failure| failure.error);
    let accepted = accepted.map_err(|error| {
        if is_unreachable(&error) { PowerError::NoManager(error.to_string()) } else { failed(error) }
    })?;
    if let Some(id) = accepted.command
        && let End::Failed(reason) = wait(api, id, |_| {}).await.map_err(failed)?
    {
        return Err(failed(reason));
    }
    match action {
        PowerAction::On => Ok(true),
        PowerAction::Off => Ok(false),
        PowerAction::Status => {
            let status: Status = api.get("/api/v1/ha/status").await.map_err(failed)?;
            let known = status.hosts.into_iter().find(|known| known.id.as_str() == host);
            match known.and_then(|known| known.power) {
                Some(power) if power.said == "on" => Ok(true),
                Some(power) if power.said == "off" => Ok(false),
                Some(power) => Err(failed(one_line(&power.said))),
                None => Err(failed("its fence devices reported no power state")),
            }
        }
    }
}

/// Returns the password `given`, or the first line of standard input for `-`. Other users can see a password
/// on the command line.
fn secret(given: &str) -> Result<String, String> {
    if given != "-" {
        return Ok(given.to_owned());
    }
    let mut line = String::new();
    let read = std::io::stdin().lock().take(MAX_PASSWORD_BYTES).read_line(&mut line);
    read.map_err(|error| format!("cannot read the password from standard input: {error}"))?;
    match line.trim_end_matches(['\r', '\n']) {
        "" => Err("no password was given on standard input".to_owned()),
        password => Ok(password.to_owned()),
    }
}

/// A fence agent, invoked in the same way as HALO does.
struct Agent {
    program: String,
    login: Option<(String, String)>,
}

impl Agent {
    fn new(name: &str, power: &Power) -> Result<Self, String> {
        match (name, &power.username, &power.password) {
            ("powerman", _, _) => Ok(Self { program: "fence_powerman".to_owned(), login: None }),
            ("redfish", Some(name), Some(password)) => {
                let login = Some((name.clone(), secret(password)?));
                Ok(Self { program: "fence_redfish".to_owned(), login })
            }
            ("redfish", _, _) => Err("-f redfish requires -l NAME and -p PASSWORD".to_owned()),
            (other, _, _) => Err(format!("unsupported fence agent {other}; use powerman or redfish")),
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
    async fn call(&self, host: &str, action: PowerAction) -> Result<bool, PowerError> {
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
