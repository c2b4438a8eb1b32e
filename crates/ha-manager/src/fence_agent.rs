//! Runs fence agents (fence-agents API) with a timeout and bounded output. Parameters are passed only on
//! standard input.

mod identify;
pub(super) mod input;
mod ipmitool_wrapper;
mod redfish;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use coordinatool_base::error;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::FenceDevice;
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer, Metadata, Unfencing};
use coordinatool_system::fence_path::AgentPath;
use coordinatool_system::process_tree::{self, ProcessError, Program};
use coordinatool_system::program::{Output, Run};
use input::DeviceParameters;

use crate::text::one_line;

/// The maximum length of a fence agent's output line in an error message.
const MAX_MESSAGE_CHARS: usize = 200;
/// The number of bytes that are kept from the end of a fence agent's output.
const MAX_OUTPUT_BYTES: usize = 4096;
/// The exit code of `status` for a host that is off.
const STATUS_OFF: i32 = 2;
const MAX_METADATA_BYTES: usize = 1 << 20;
/// The timeout of the `metadata` action, which never needs to contact the device.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

pub use ipmitool_wrapper::exec_ipmitool_if_called_as_wrapper;

pub use crate::released::stand_in_for_ipmitool;

/// The reason why a fence agent has no exit status.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("this manager's leadership lease has expired")]
    LeaseExpired,
    #[error(transparent)]
    Process(#[from] ProcessError),
}

/// Runs a fence device's `action` for a host, and returns the result within `timeout`.
///
/// All processes of the call are killed when it returns or when the future is dropped. If the manager itself
/// is killed, the fence agent is killed at most `PowerChange::AFTERLIFE` after `timeout`.
///
/// Exit codes (fence-agents API): for `status`, 0 means on, 2 means off, and any other code is a failure. For
/// other actions, 0 means success. Invalid arguments (`EC_BAD_ARGS` in `fencing.py`), a missing file and an
/// unreadable script also give 2, so the agent must print "off" as well. A failure is reported with the
/// agent's last output line, with secrets removed.
pub async fn call(
    path: &AgentPath,
    device: &FenceDevice,
    host: &HostId,
    action: DeviceAction,
    timeout: Duration,
) -> DeviceAnswer {
    call_within_lease(None, path, device, host, action, timeout).await
}

/// Like [`call`], but refuses to switch the power at or after `lease_end`. The deadline is checked
/// just before the fence agent starts, because this process can be stalled until then.
pub(super) async fn call_within_lease(
    lease_end: Option<Instant>,
    path: &AgentPath,
    device: &FenceDevice,
    host: &HostId,
    action: DeviceAction,
    timeout: Duration,
) -> DeviceAnswer {
    let answer =
        tokio::time::timeout(timeout, prepare_and_call(lease_end, path, device, host, action, timeout));
    let answer = answer.await.unwrap_or(DeviceAnswer::TimedOut);
    tracing::debug!(device = device.name, %host, ?action, ?answer, "fence device called");
    answer
}

/// Finds the fence agent, reads the device's secrets and runs `action`.
///
/// The caller must enforce `timeout`. This function uses `timeout` only to limit how long the fence agent
/// keeps running if the manager is killed. `lease_end` is the end of the manager's etcd lease, if there is a
/// lease. After `lease_end`, this function does not switch the power, because another manager may be the
/// leader.
async fn prepare_and_call(
    lease_end: Option<Instant>,
    path: &AgentPath,
    device: &FenceDevice,
    host: &HostId,
    action: DeviceAction,
    timeout: Duration,
) -> DeviceAnswer {
    // File access can hang, and must not block the caller's thread.
    let reading = tokio::task::spawn_blocking({
        let path = path.clone();
        let device = device.clone();
        move || find_program_and_parameters(&path, &device)
    });
    let (program, parameters) = match reading.await {
        Ok(Ok(found)) => found,
        // The fence agent cannot be called, so its metadata cannot show whether the host needs unfencing.
        // Admit the host, so that a misconfigured power switch does not exclude it. If the host does need
        // unfencing, the start of a resource there will fail.
        Ok(Err(_)) if action == DeviceAction::Unfence => return DeviceAnswer::Unsupported,
        Ok(Err(error)) => return DeviceAnswer::Failed(error.to_string()),
        Err(error) => return DeviceAnswer::Failed(error.to_string()),
    };

    // An IPMI fence agent would put the password on the command line of ipmitool, where every user sees it.
    let wrapper = match ipmitool_wrapper::prepare(path, device, &parameters) {
        Ok(wrapper) => wrapper,
        Err(error) => {
            return DeviceAnswer::Failed(format!("cannot pass the password to the fence agent: {error}"));
        }
    };

    let agent = FenceAgent { program, parameters, wrapper, host, timeout, lease_end };
    match action {
        DeviceAction::Status => agent.status().await,
        DeviceAction::Off => agent.run_action("off").await,
        DeviceAction::On => agent.run_action("on").await,
        DeviceAction::Monitor => agent.run_action("monitor").await,
        DeviceAction::Identify if device.agent == redfish::AGENT => {
            redfish::identify(path, &agent.parameters, timeout).await
        }
        DeviceAction::Identify => identify::identify(path, device, &agent.parameters, timeout).await,
        DeviceAction::Unfence => agent.unfence().await,
    }
}

fn find_program_and_parameters(
    path: &AgentPath,
    device: &FenceDevice,
) -> error::Result<(PathBuf, DeviceParameters)> {
    Ok((path.find(&device.agent)?, DeviceParameters::read(device)?))
}

/// A fence agent that is ready to be called.
struct FenceAgent<'a> {
    program: PathBuf,
    parameters: DeviceParameters,
    wrapper: Option<ipmitool_wrapper::IpmitoolWrapper>,
    host: &'a HostId,
    lease_end: Option<Instant>,
    timeout: Duration,
}

impl FenceAgent<'_> {
    async fn run(&self, action: &str) -> Result<Run, CallError> {
        let (input, environment) = match &self.wrapper {
            Some(wrapper) => {
                (self.parameters.lines(self.host, action, &wrapper.overrides), &wrapper.environment[..])
            }
            None => (self.parameters.lines(self.host, action, &BTreeMap::new()), &[][..]),
        };

        // After the etcd lease has expired, another manager may be the leader, and may have started resources
        // on the host.
        let changes_state = matches!(action, "off" | "on");
        if changes_state && self.lease_end.is_some_and(|lease_end| Instant::now() >= lease_end) {
            return Err(CallError::LeaseExpired);
        }
        Ok(self.process(input, MAX_OUTPUT_BYTES, changes_state, environment).await?)
    }

    async fn status(&self) -> DeviceAnswer {
        let result = self.run("status").await;
        if let Ok(run) = &result {
            if run.status.success() {
                return DeviceAnswer::On;
            }

            // A failed fence agent can exit with the same code that means "off". So accept "off" only if the
            // output reports it too.
            if run.status.code() == Some(STATUS_OFF) {
                let endings = [&run.output, &run.errors].map(Ending::of);
                if endings.contains(&Ending::StatesOff) {
                    return DeviceAnswer::Off;
                }
                if endings.contains(&Ending::MentionsOff) || endings == [Ending::Blank; 2] {
                    return DeviceAnswer::OffWithoutWord;
                }
            }
        }

        // `fence_kdump`, `fence_heuristics_ping` and `fence_rcd_serial` have no `status` action.
        match self.metadata().await {
            Some(metadata) if !metadata.supports("status") => DeviceAnswer::Unsupported,
            _ => self.failed(result),
        }
    }

    async fn process(
        &self,
        input: Vec<u8>,
        max_output_bytes: usize,
        changes_state: bool,
        environment: &[(&'static str, OsString)],
    ) -> Result<Run, ProcessError> {
        let program = Program {
            path: &self.program,
            arguments: &[],
            environment,
            input,
            max_output_bytes,
            changes_state,
        };
        process_tree::run(program, self.timeout).await
    }

    async fn run_action(&self, action: &str) -> DeviceAnswer {
        match self.run(action).await {
            Ok(run) if run.status.success() => DeviceAnswer::Done,
            run => self.failed(run),
        }
    }

    /// Returns the fence agent's metadata, or `None` if it does not provide valid metadata in time.
    async fn metadata(&self) -> Option<Metadata> {
        let input = b"action=metadata\n".to_vec();
        let running = self.process(input, MAX_METADATA_BYTES, false, &[]);
        match tokio::time::timeout(METADATA_TIMEOUT.min(self.timeout / 2), running).await {
            Ok(Ok(run)) if run.status.success() => Metadata::parse(&run.output.text()).ok(),
            _ => None,
        }
    }

    /// Unfences the host if the metadata requires it. A fence agent without metadata is assumed not to need
    /// unfencing.
    async fn unfence(&self) -> DeviceAnswer {
        match self.metadata().await.map(|metadata| metadata.unfencing()) {
            Some(Unfencing::Needed) => self.run_action("on").await,
            Some(Unfencing::NeededOnTarget) => DeviceAnswer::Failed(
                "the fence agent must run on the host itself to unfence it, which is not supported"
                    .to_owned(),
            ),
            Some(Unfencing::NotNeeded) | None => DeviceAnswer::Unsupported,
        }
    }

    fn failed(&self, run: Result<Run, CallError>) -> DeviceAnswer {
        DeviceAnswer::Failed(match run {
            Ok(run) => failure(&run, &self.parameters),
            Err(error) => error.to_string(),
        })
    }
}

/// What the last line of a fence agent's output says about the power.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// `Status: OFF`, `h1 is off`, ipmitool's `Chassis Power is off`, or only `off`.
    StatesOff,
    /// Any other line that ends in "off". It can be an error, such as `cannot switch off` or `usage: on|off`.
    MentionsOff,
    Blank,
    Other,
}

impl Ending {
    fn of(output: &Output) -> Self {
        let text = output.text().to_ascii_lowercase();
        let Some(line) = text.lines().rfind(|line| !line.trim().is_empty()) else { return Self::Blank };
        let words: Vec<&str> = line
            .split(|letter: char| !letter.is_ascii_alphanumeric())
            .filter(|word| !word.is_empty())
            .collect();

        match words[..] {
            ["off"] | ["status", "off"] | [_, "is", "off"] | ["chassis", "power", "is", "off"] => {
                Self::StatesOff
            }
            [.., "off"] => Self::MentionsOff,
            _ => Self::Other,
        }
    }
}

/// Describes a failed run: its exit status and its last output line, with secrets removed.
fn failure(run: &Run, parameters: &DeviceParameters) -> String {
    let status = match run.status.code() {
        Some(code) => format!("exit code {code}"),
        None => format!("killed by signal {}", run.status.signal().unwrap_or_default()),
    };
    match last_line(&run.errors, parameters).or_else(|| last_line(&run.output, parameters)) {
        Some(line) => format!("{status}: {line}"),
        None => status,
    }
}

fn last_line(output: &Output, parameters: &DeviceParameters) -> Option<String> {
    let text = parameters.without_secrets(output);
    let line = text.lines().map(str::trim).rfind(|line| !line.is_empty())?;
    Some(one_line(line, MAX_MESSAGE_CHARS))
}
