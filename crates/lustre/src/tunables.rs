//! Reads and checks the settings of the MDTs' HSM coordinators: `active_request_timeout`, `max_requests` and
//! `hsm_control`.
//!
//! They can be read directly only on the server that mounts the MDT. On other hosts they can arrive as `lctl
//! get_param` lines within a request listing.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use super::lctl_prefix::{Line, Parameter};

/// The directory that contains the MDT parameters.
pub const SYSFS: &str = "/sys/fs/lustre/mdt";
/// The parameter directory in Lustre 2.12 (mdt_coordinator.c `lprocfs_mdt_hsm_vars`).
const PROCFS: &str = "/proc/fs/lustre/mdt";
/// The directory that contains `hsm/agents` in Lustre 2.13 and later.
const DEBUGFS: &str = "/sys/kernel/debug/lustre/mdt";

/// An `active_request_timeout` longer than this was presumably set to stop queued requests from timing out.
/// Keepalives make that unnecessary.
const LONG_TIMEOUT: Duration = Duration::from_secs(86_400);
/// Lustre's default `max_requests`, which is too low to keep movers busy.
const DEFAULT_MAX_REQUESTS: u64 = 3;
/// Maximum number of MDTs tracked, to bound memory use. Real file systems have far fewer.
const MAX_MDTS: usize = 4096;

/// The settings of one MDT. `None` means unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MdtSettings {
    /// `hsm/active_request_timeout`.
    pub active_request_timeout: Option<Duration>,
    /// `hsm/max_requests`.
    pub max_requests: Option<u64>,
    /// `hsm_control`.
    pub control: Option<Control>,
    /// Number of registered copytools, from `hsm/agents`.
    pub agents: Option<u32>,
}

/// State of an MDT's coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    /// Running normally.
    Enabled,
    /// Accepts requests but does not dispatch them.
    Disabled,
    /// The coordinator is waiting for its thread to stop or start.
    Stopping,
    /// Rejects all requests.
    Stopped,
}

impl Control {
    /// Returns the value of `hsm_control`.
    fn name(self) -> &'static str {
        match self {
            Self::Enabled => "enabled",
            Self::Disabled => "disabled",
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
        }
    }

    /// Returns `None` for a transitional state that has no variant here.
    fn from_name(name: &str) -> Option<Self> {
        [Self::Enabled, Self::Disabled, Self::Stopping, Self::Stopped]
            .into_iter()
            .find(|state| state.name() == name)
    }
}

impl MdtSettings {
    /// Returns `None` for an unknown parameter or an invalid value.
    fn with_parameter(mut self, name: &str, value: &str) -> Option<Self> {
        match name {
            "hsm/active_request_timeout" => {
                self.active_request_timeout = Some(Duration::from_secs(value.parse().ok()?))
            }
            "hsm/max_requests" => self.max_requests = Some(value.parse().ok()?),
            "hsm_control" => self.control = Some(Control::from_name(value)?),
            "hsm/agents" => {
                self.agents = Some(value.lines().filter(|line| is_agent_line(line)).count() as u32)
            }
            _ => return None,
        }
        Some(self)
    }
}

/// `hsm/agents` lists one copytool per line (mdt_hsm_cdt_agent.c).
fn is_agent_line(line: &str) -> bool {
    line.starts_with("uuid=")
}

/// The settings of all MDTs, by MDT name (`testfs0-MDT0000`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tunables {
    mdts: BTreeMap<String, MdtSettings>,
    /// The MDT whose `hsm/agents` lines are currently being parsed.
    agents_of: Option<String>,
}

/// A warning about an MDT's settings. The first field is the MDT's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MdtWarning {
    /// The MDT's coordinator is not enabled.
    NotEnabled(String, Control),
    /// `max_requests` is very low.
    FewRequests(String, u64),
    /// The number of active requests has reached `max_requests`.
    AllGiven(String, u64),
    /// No copytool is registered with the MDT.
    NoAgent(String),
    /// `active_request_timeout` is very long, as the C coordinatool required.
    LongTimeout(String, Duration),
}

/// Returns instructions for enabling an MDT's HSM coordinator. Without `-P` the setting is lost when the MDT
/// restarts.
pub fn enable_advice(mdt: &str) -> String {
    format!(
        "run `lctl set_param mdt.{mdt}.hsm_control=enabled` on its server, and \
         `lctl set_param -P mdt.{mdt}.hsm_control=enabled` on the MGS so that it survives a restart"
    )
}

impl fmt::Display for MdtWarning {
    /// Describes the problem with an MDT's settings in one line, and names the parameter to check.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Lustre refuses to enable a coordinator in this state (mdt_coordinator.c `cdt_transition`).
            Self::NotEnabled(mdt, Control::Stopping) => write!(
                f,
                "the HSM coordinator of {mdt} is stopping and dispatches no requests. That is normal during an \
                 unmount. If it lasts, see \"An MDT's coordinator is deadlocked\" in docs/hsm/troubleshooting.md"
            ),
            Self::NotEnabled(mdt, control) => write!(
                f,
                "the HSM coordinator of {mdt} is {} and dispatches no requests: {}",
                control.name(),
                enable_advice(mdt)
            ),
            Self::FewRequests(mdt, max) => write!(
                f,
                "{mdt} dispatches only {max} requests at a time, too few to keep the movers busy; raise \
                 mdt.{mdt}.hsm.max_requests"
            ),
            Self::AllGiven(mdt, max) => write!(
                f,
                "{mdt} has reached its limit of {max} active requests and sends more only as these complete \
                 (mdt.{mdt}.hsm.max_requests)"
            ),
            Self::NoAgent(mdt) => write!(
                f,
                "no copytool is registered with {mdt}, not even this daemon, so the MDT dispatches no \
                 requests (mdt.{mdt}.hsm.agents)"
            ),
            Self::LongTimeout(mdt, timeout) => write!(
                f,
                "mdt.{mdt}.hsm.active_request_timeout is {} s; you can lower it to one hour, because the \
                 daemon sends keepalives for queued requests",
                timeout.as_secs()
            ),
        }
    }
}

impl Tunables {
    /// Reads the settings of this file system's MDTs that are mounted on this host. Works with any Lustre
    /// version.
    pub fn read_here(fsname: &str) -> io::Result<Self> {
        let mut tunables = Self::read(PROCFS.as_ref(), fsname)?;
        tunables.merge(&Self::read(SYSFS.as_ref(), fsname)?);
        // debugfs may be unmounted or locked down.
        tunables.merge(&Self::read(DEBUGFS.as_ref(), fsname).unwrap_or_default());
        Ok(tunables)
    }

    /// Reads the settings of this file system's MDTs from the directory `sysfs`. The result is empty if it
    /// has none.
    pub fn read(sysfs: &Path, fsname: &str) -> io::Result<Self> {
        let mut tunables = Self::default();
        let entries = match std::fs::read_dir(sysfs) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(tunables),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let Some(mdt) =
                entry.file_name().to_str().filter(|name| is_mdt_of(name, fsname)).map(str::to_owned)
            else {
                continue;
            };
            for name in PARAMETER_FILES {
                // Some parameters are missing while an MDT is being mounted or unmounted.
                if let Ok(value) = std::fs::read_to_string(entry.path().join(name)) {
                    tunables.set(&mdt, name, value.trim());
                }
            }
        }
        Ok(tunables)
    }

    /// Parses a line of `lctl get_param` output, such as `mdt.testfs0-MDT0000.hsm.max_requests=1000`. Returns
    /// whether it was a known setting of this file system.
    pub fn line(&mut self, line: &str, fsname: &str) -> bool {
        let Line { parameter, text, .. } = Line::split(line);
        let Some(Parameter { mdt, name }) = parameter else { return self.count_agent(text) };
        self.agents_of = None;

        // `lctl list_param` prints only names. Up to Lustre 2.16, `lctl get_param` omits an empty list, so a
        // line with only the name is the only sign of such a list. That line must not replace a list that was
        // printed earlier.
        let is_only_name = text.is_empty() && !line.contains('=');
        if is_only_name && self.mdts.get(mdt).is_some_and(|settings| settings.agents.is_some()) {
            return false;
        }
        is_mdt_of(mdt, fsname) && self.set(mdt, &name.replace('.', "/"), text)
    }

    /// Returns whether `line` continues the list of `hsm/agents`.
    fn count_agent(&mut self, line: &str) -> bool {
        if is_agent_line(line)
            && let Some(mdt) = &self.agents_of
            && let Some(MdtSettings { agents: Some(agents), .. }) = self.mdts.get_mut(mdt)
        {
            *agents = agents.saturating_add(1);
            return true;
        }
        false
    }

    /// Returns whether the value was stored.
    fn set(&mut self, mdt: &str, name: &str, value: &str) -> bool {
        if self.mdts.len() >= MAX_MDTS && !self.mdts.contains_key(mdt) {
            return false;
        }

        let previous = self.mdts.get(mdt).cloned().unwrap_or_default();
        let Some(settings) = previous.with_parameter(name, value) else { return false };
        self.mdts.insert(mdt.to_owned(), settings);

        // In the output of `lctl`, the further copytools follow on lines without the parameter's name.
        if name == "hsm/agents" {
            self.agents_of = Some(mdt.to_owned());
        }
        true
    }

    /// Overwrites the settings with those that are known in `newer`.
    pub fn merge(&mut self, newer: &Self) {
        for (mdt, new) in &newer.mdts {
            let settings = self.mdts.entry(mdt.clone()).or_default();
            settings.active_request_timeout = new.active_request_timeout.or(settings.active_request_timeout);
            settings.max_requests = new.max_requests.or(settings.max_requests);
            settings.control = new.control.or(settings.control);
            settings.agents = new.agents.or(settings.agents);
        }
    }

    /// Returns the settings by MDT name.
    pub fn mdts(&self) -> &BTreeMap<String, MdtSettings> {
        &self.mdts
    }

    /// Returns the shortest `active_request_timeout` of all MDTs, which is the one that keepalives must meet.
    pub fn shortest_timeout(&self) -> Option<Duration> {
        self.mdts.values().filter_map(|mdt| mdt.active_request_timeout).min()
    }

    /// Returns the warnings that apply now and did not apply to `before`.
    pub fn remarks(&self, before: &Self) -> Vec<MdtWarning> {
        let old = before.all_warnings();
        self.all_warnings().into_iter().filter(|warning| !old.contains(warning)).collect()
    }

    /// Returns the conditions that can stop an MDT from dispatching requests. `active` is the number of
    /// active requests per MDT index.
    pub fn obstacles(&self, active: &BTreeMap<u32, u64>) -> Vec<MdtWarning> {
        let all = self.all_warnings().into_iter();
        let mut obstacles: Vec<MdtWarning> =
            all.filter(|warning| !matches!(warning, MdtWarning::LongTimeout(..))).collect();
        for (mdt, settings) in &self.mdts {
            let active = index_of(mdt).and_then(|index| active.get(&index)).copied().unwrap_or(0);
            if let Some(max) = settings.max_requests.filter(|max| active >= *max && active > 0) {
                obstacles.retain(|warning| !matches!(warning, MdtWarning::FewRequests(of, _) if of == mdt));
                obstacles.push(MdtWarning::AllGiven(mdt.clone(), max));
            }
        }
        obstacles
    }

    fn all_warnings(&self) -> Vec<MdtWarning> {
        let mut remarks = Vec::new();
        for (mdt, settings) in &self.mdts {
            let name = || mdt.clone();
            if let Some(control) = settings.control.filter(|control| *control != Control::Enabled) {
                remarks.push(MdtWarning::NotEnabled(name(), control));
            }
            if settings.agents == Some(0) {
                remarks.push(MdtWarning::NoAgent(name()));
            }
            if let Some(max) = settings.max_requests.filter(|max| *max <= DEFAULT_MAX_REQUESTS) {
                remarks.push(MdtWarning::FewRequests(name(), max));
            }
            if let Some(timeout) = settings.active_request_timeout.filter(|timeout| *timeout > LONG_TIMEOUT) {
                remarks.push(MdtWarning::LongTimeout(name(), timeout));
            }
        }
        remarks
    }
}

/// The parameter files, relative to an MDT's directory.
const PARAMETER_FILES: [&str; 4] =
    ["hsm/active_request_timeout", "hsm/max_requests", "hsm_control", "hsm/agents"];

/// Parses the hexadecimal index from an MDT name: 26 for `testfs0-MDT001a`.
pub(super) fn index_of(mdt: &str) -> Option<u32> {
    u32::from_str_radix(mdt.rsplit_once("-MDT")?.1, 16).ok()
}

impl MdtWarning {
    /// Returns the index of the MDT that the warning is about.
    pub fn mdt(&self) -> Option<u32> {
        let (Self::NotEnabled(mdt, _)
        | Self::FewRequests(mdt, _)
        | Self::AllGiven(mdt, _)
        | Self::NoAgent(mdt)
        | Self::LongTimeout(mdt, _)) = self;
        index_of(mdt)
    }
}

/// Returns whether `name`, such as `testfs0-MDT001a`, is an MDT of `fsname`. File system names may contain
/// dashes.
pub(super) fn is_mdt_of(name: &str, fsname: &str) -> bool {
    let index = name.strip_prefix(fsname).and_then(|rest| rest.strip_prefix("-MDT"));
    index.is_some_and(|index| index.len() == 4 && index.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(lines: &[&str]) -> Tunables {
        let mut tunables = Tunables::default();
        for line in lines {
            assert!(tunables.line(line, "lus"), "{line}");
        }
        tunables
    }

    #[test]
    fn known_lctl_lines_are_parsed_and_others_ignored() {
        let tunables = of(&[
            "mdt.lus-MDT0000.hsm.active_request_timeout=3600",
            "mdt.lus-MDT0001.hsm.active_request_timeout=600\n",
            "mdt.lus-MDT0001.hsm.max_requests=1000",
            "mdt.lus-MDT0001.hsm_control=enabled",
        ]);
        assert_eq!(tunables.shortest_timeout(), Some(Duration::from_secs(600)));
        let second = MdtSettings {
            active_request_timeout: Some(Duration::from_secs(600)),
            max_requests: Some(1000),
            control: Some(Control::Enabled),
            agents: None,
        };
        assert_eq!(tunables.mdts()["lus-MDT0001"], second);
        let mut same = tunables.clone();
        for line in [
            "mdt.other-MDT0000.hsm.active_request_timeout=1",
            "mdt.lus-MDTxyz1.hsm.active_request_timeout=1",
            "mdt.lus-MDT0000.hsm.active_request_timeout=soon",
            "mdt.lus-MDT0000.hsm.loop_period=1",
            "mdt.lus-MDT0000.hsm_control=init",
            "mdt.lus-MDT0000.hsm.actions=",
            "fid=[0x200000401:0x1:0x0] dfid=[0x200000401:0x1:0x0]",
            "",
        ] {
            assert!(!same.line(line, "lus"), "{line}");
        }
        assert_eq!(same, tunables);
    }

    /// If a request has not reached the daemon, the user needs to know why the MDT is holding it back.
    #[test]
    fn obstacles_to_dispatching_are_reported() {
        let agent =
            "uuid=5d0c1c5a-9f0e-4a9f-8f0e-0c1c5a9f0e4a archive_id=ANY requests=[current:0 ok:0 errors:0]";
        let mut tunables = of(&[
            "mdt.lus-MDT0000.hsm.max_requests=10",
            "mdt.lus-MDT0000.hsm_control=stopping",
            "mdt.lus-MDT0000.hsm.agents=",
            "mdt.lus-MDT0001.hsm.agents=",
            agent,
        ]);
        let messages = |tunables: &Tunables, active: u64| -> Vec<String> {
            let obstacles = tunables.obstacles(&BTreeMap::from([(0, active), (1, active)]));
            assert!(obstacles.iter().all(|warning| warning.mdt() == Some(0)), "{obstacles:?}");
            obstacles.iter().map(ToString::to_string).collect()
        };
        let some = messages(&tunables, 9);
        assert_eq!(some.len(), 2);
        assert!(some[0].contains("lus-MDT0000 is stopping") && some[1].contains("no copytool is registered"));
        assert!(!some[0].contains("hsm_control=enabled"), "Lustre would refuse that: {}", some[0]);
        assert!(
            messages(&tunables, 10)[2].contains("lus-MDT0000 has reached its limit of 10 active requests")
        );
        tunables.merge(&of(&["mdt.lus-MDT0000.hsm.agents=", agent, "mdt.lus-MDT0000.hsm_control=enabled"]));
        assert_eq!(messages(&tunables, 0), [""; 0]);
    }

    #[test]
    fn settings_are_read_from_the_parameter_directory() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Tunables::read(&dir.path().join("none"), "lus").unwrap(), Tunables::default());
        for (file, text) in [
            ("lus-MDT0000/hsm/active_request_timeout", "120\n"),
            ("lus-MDT0000/hsm/max_requests", "3\n"),
            ("lus-MDT0000/hsm_control", "stopped\n"),
            ("old-MDT0000/hsm/active_request_timeout", "1\n"),
        ] {
            let path = dir.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let read = Tunables::read(dir.path(), "lus").unwrap();
        let lines = of(&[
            "mdt.lus-MDT0000.hsm.active_request_timeout=120",
            "mdt.lus-MDT0000.hsm.max_requests=3",
            "mdt.lus-MDT0000.hsm_control=stopped",
        ]);
        assert_eq!(read, lines);
    }

    #[test]
    fn merging_keeps_settings_that_are_not_updated() {
        let mut tunables = of(&[
            "mdt.lus-MDT0000.hsm.active_request_timeout=60",
            "mdt.lus-MDT0000.hsm.max_requests=5",
            "mdt.lus-MDT0001.hsm.max_requests=6",
        ]);
        tunables.merge(&of(&["mdt.lus-MDT0000.hsm.max_requests=7", "mdt.lus-MDT0002.hsm_control=enabled"]));
        let wanted = of(&[
            "mdt.lus-MDT0000.hsm.active_request_timeout=60",
            "mdt.lus-MDT0000.hsm.max_requests=7",
            "mdt.lus-MDT0001.hsm.max_requests=6",
            "mdt.lus-MDT0002.hsm_control=enabled",
        ]);
        assert_eq!(tunables, wanted);
    }

    #[test]
    fn each_warning_is_reported_once() {
        let before = of(&["mdt.lus-MDT0000.hsm.max_requests=3"]);
        let after = of(&[
            "mdt.lus-MDT0000.hsm.max_requests=3",
            "mdt.lus-MDT0001.hsm.max_requests=4",
            "mdt.lus-MDT0001.hsm_control=disabled",
            "mdt.lus-MDT0001.hsm.active_request_timeout=2678400",
        ]);
        let mdt = || "lus-MDT0001".to_owned();
        let month = Duration::from_secs(2_678_400);
        let wanted =
            [MdtWarning::NotEnabled(mdt(), Control::Disabled), MdtWarning::LongTimeout(mdt(), month)];
        assert_eq!(after.remarks(&before), wanted);
        assert!(after.remarks(&after).is_empty());
        assert_eq!(after.remarks(&Tunables::default()).len(), 3);
    }
}
