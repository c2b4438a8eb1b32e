//! Helpers that define fence devices, write mock fence agents, and call them.

use std::ffi::OsStr;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_alert::receiver::{Parameter, Secret};
use coordinatool_base::time::Mono;
use coordinatool_ha_core::power_change::PowerChange;
use coordinatool_ha_manager::fence_agent::call;
use coordinatool_ha_model::config::{FenceDevice, FenceLevel};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer, Goal, Step, Verdict};
use coordinatool_system::fence_path::AgentPath;
use harness::TestDirectory;

/// Returns a fence device whose timeout is the test timeout.
pub fn device(agent: &str, parameters: &[(&str, &str)]) -> FenceDevice {
    let parameter = |(name, value): &(&str, &str)| {
        let value = (*value).to_owned();
        let parameter = match *name {
            "password" => Parameter::Secret(Secret(value)),
            _ => Parameter::Plain(value),
        };
        ((*name).to_owned(), parameter)
    };
    FenceDevice {
        name: format!("{agent}(h1)"),
        agent: agent.to_owned(),
        parameters: parameters.iter().map(parameter).collect(),
        timeout: harness::wait_limit(),
        delay: Duration::ZERO,
        attempts: 1,
    }
}

/// Returns a search path with the test's own fence agents and the distribution's.
pub fn agents(directory: &TestDirectory) -> AgentPath {
    AgentPath::new(directory.path().as_os_str(), OsStr::new("/usr/bin:/bin"))
}

/// Writes a fence agent as a shell script. `$input` holds its standard input, and each `key=value` line
/// becomes a variable.
pub fn write_agent(directory: &TestDirectory, name: &str, script: &str) {
    let path = directory.join(name);
    let text = format!(
        "#!/bin/sh\ncd {}\ninput=$(cat)\nwhile IFS='=' read -r key value; do\n\
         case $key in *[!a-z_]*|'') ;; *) eval \"$key=\\$value\" ;; esac\ndone <<END\n$input\nEND\n{script}\n",
        directory.path().display()
    );
    harness::write_program(&path, &text);
}

/// Runs a future on a single-threaded runtime, as the manager does.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// Calls a fence device and waits for the result.
pub fn call_device(path: &AgentPath, device: &FenceDevice, action: DeviceAction) -> DeviceAnswer {
    block_on(call(path, device, &"h1".into(), action, device.timeout))
}

/// Runs a power change to completion, skipping the pauses between calls.
pub fn change(path: &AgentPath, levels: &[&[FenceDevice]], goal: Goal) -> Verdict {
    let level =
        |devices: &&[FenceDevice]| FenceLevel { devices: devices.iter().cloned().map(Arc::new).collect() };
    let mut change = PowerChange::new(levels.iter().map(level).collect(), goal);
    let mut now = Mono(0);
    let mut answer = None;
    block_on(async {
        loop {
            match change.step(now, answer.take()) {
                Step::Over(verdict) => return verdict,
                Step::Wait(until) => now = until,
                Step::Call { level, device, action } => {
                    let device = change.called_device(level, device).unwrap();
                    answer = Some(call(path, device, &"h1".into(), action, device.timeout).await);
                }
            }
        }
    })
}

/// Returns the other processes whose command line or environment in `/proc` contains `text`.
pub fn processes_exposing(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for process in fs::read_dir("/proc").unwrap().flatten() {
        let name = process.file_name().to_string_lossy().into_owned();
        if !name.bytes().all(|byte| byte.is_ascii_digit()) || name == std::process::id().to_string() {
            continue;
        }
        for file in ["cmdline", "environ"] {
            let content = fs::read(process.path().join(file)).unwrap_or_default();
            let content = String::from_utf8_lossy(&content).replace('\0', " ");
            if content.contains(text) {
                found.push(format!("{name} {file}: {content}"));
            }
        }
    }
    found
}
