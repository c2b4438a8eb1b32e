//! The coordinator's parameters, `mdt.*.hsm.*`.

use serde::{Deserialize, Serialize};

use super::{Action, CallId, ClientId, Effect, Errno, Mdt, Time, print};

/// Parameters of one MDT's coordinator, with Lustre's names and defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Params {
    /// The maximum number of active requests. At least 1.
    pub max_requests: u64,
    /// Seconds between housekeeping passes. At least 1.
    pub loop_period: u32,
    /// Seconds for which completed records stay in the log. At least 1.
    pub grace_delay: u32,
    /// Seconds without progress after which a started request is cancelled. At least 1.
    pub active_request_timeout: u32,
    /// The archive used when neither the request nor the file has an archive id. At least 1.
    pub default_archive_id: u32,
    /// Whether the last unlink of an archived file submits a REMOVE for its copy.
    pub remove_archive_on_last_unlink: bool,
    /// Starting the coordinator resets the policy to its default.
    pub policy: Policy,
    /// The actions that a file's owner may request, as `1 << HSMA_*` bits. Starting the coordinator resets
    /// all masks to RESTORE.
    pub user_request_mask: u64,
    /// The actions that members of a file's group may request.
    pub group_request_mask: u64,
    /// The actions that other users may request.
    pub other_request_mask: u64,
}

/// The sysfs or debugfs file of a parameter on a real Lustre.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParamFile {
    /// A path such as `/sys/fs/lustre/mdt/testfs0-MDT0000/hsm/max_requests`.
    pub path: String,
    pub writable: bool,
}

impl ParamFile {
    /// Returns the parameter's name, such as `mdt.testfs0-MDT0000.hsm.max_requests`.
    pub fn name(&self) -> String {
        self.path.split_once("/lustre/").map_or(self.path.as_str(), |(_, name)| name).replace('/', ".")
    }
}

/// The mask that allows restores only.
pub(super) const RESTORE_ONLY: u64 = 1 << lustreapi_sys::abi::HSMA_RESTORE;

impl Default for Params {
    fn default() -> Self {
        Self {
            max_requests: 3,
            loop_period: 10,
            grace_delay: 60,
            active_request_timeout: 3600,
            default_archive_id: 1,
            remove_archive_on_last_unlink: false,
            policy: Policy::default(),
            user_request_mask: RESTORE_ONLY,
            group_request_mask: RESTORE_ONLY,
            other_request_mask: RESTORE_ONLY,
        }
    }
}

/// `hsm/policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// A read of a released file returns ENODATA instead of blocking (NBR).
    pub non_blocking_restore: bool,
    /// `HP_FLAG_RETRY` is ignored (NRA). The default.
    pub no_retry_action: bool,
}

impl Default for Policy {
    fn default() -> Self {
        Policy { non_blocking_restore: false, no_retry_action: true }
    }
}

/// The names below `hsm/` that are in sysfs, in the order of `lctl get_param`.
pub(super) const SYSFS: [&str; 9] = [
    "active_request_timeout",
    "archive_count",
    "default_archive_id",
    "grace_delay",
    "loop_period",
    "max_requests",
    "remove_archive_on_last_unlink",
    "remove_count",
    "restore_count",
];

/// The names below `hsm/` that are in debugfs, in the order of `lctl get_param`.
pub(super) const DEBUGFS: [&str; 7] = [
    "actions",
    "active_requests",
    "agents",
    "group_request_mask",
    "other_request_mask",
    "policy",
    "user_request_mask",
];

impl Policy {
    fn text(self) -> String {
        let show = |on: bool, name: &str| if on { format!("[{name}]") } else { name.to_owned() };
        let restore = show(self.non_blocking_restore, "NonBlockingRestore");
        format!("{restore} {}\n", show(self.no_retry_action, "NoRetryAction"))
    }

    /// Applies a new value. `P1 P2` enables exactly these policies. If any token has the form `+P` or `-P`,
    /// the current policies are kept and a token without a sign counts as `+P`.
    fn change(&mut self, value: &str) -> Result<(), Errno> {
        let mut wanted = Vec::new();
        for token in value.split(['\n', ' ']).filter(|token| !token.is_empty()) {
            let (sign, name) = match token.as_bytes()[0] {
                sign @ (b'+' | b'-') => (Some(sign), &token[1..]),
                _ => (None, token),
            };
            let restore = matches!(name, "NonBlockingRestore" | "NBR");
            if !restore && !matches!(name, "NoRetryAction" | "NRA") {
                return Err(Errno::INVAL);
            }
            wanted.push((sign, restore));
        }
        if wanted.iter().all(|(sign, _)| sign.is_none()) {
            *self = Policy { non_blocking_restore: false, no_retry_action: false };
        }
        // Lustre applies additions before removals.
        for removing in [false, true] {
            for (sign, restore) in &wanted {
                let flag = if *restore { &mut self.non_blocking_restore } else { &mut self.no_retry_action };
                if (*sign == Some(b'-')) == removing {
                    *flag = !removing;
                }
            }
        }
        Ok(())
    }
}

fn mask_text(mask: u64) -> String {
    let mut names = Vec::new();
    if mask & (1 << lustreapi_sys::abi::HSMA_NONE) != 0 {
        names.push("NOOP");
    }
    for action in [Action::Archive, Action::Restore, Action::Remove, Action::Cancel] {
        if mask & (1 << action.hsma()) != 0 {
            names.push(action.name());
        }
    }
    format!("{}\n", names.join(" "))
}

fn mask_of(value: &str) -> Result<u64, Errno> {
    let mut mask = 0;
    for name in value.split([' ', '\t', '\x0b', '\n']).filter(|name| !name.is_empty()) {
        let hsma = if name.eq_ignore_ascii_case("NOOP") {
            lustreapi_sys::abi::HSMA_NONE
        } else {
            let known = [Action::Archive, Action::Restore, Action::Remove, Action::Cancel];
            let action = known.into_iter().find(|action| action.name().eq_ignore_ascii_case(name));
            action.ok_or(Errno::INVAL)?.hsma()
        };
        mask |= 1 << hsma;
    }
    Ok(mask)
}

/// Parses a number as the kernel does: hexadecimal after `0x`, octal after `0`, otherwise decimal.
fn number(value: &str) -> Result<u64, Errno> {
    let value = value.strip_suffix('\n').unwrap_or(value);
    let value = value.strip_prefix('+').unwrap_or(value);
    let lower = value.to_ascii_lowercase();
    let parsed = if let Some(hex) = lower.strip_prefix("0x") {
        u64::from_str_radix(hex, 16)
    } else if lower.len() > 1 && lower.starts_with('0') {
        u64::from_str_radix(&lower[1..], 8)
    } else {
        lower.parse()
    };
    parsed.map_err(|_| Errno::INVAL)
}

/// Parses a non-zero 32-bit number.
fn positive(value: &str) -> Result<u32, Errno> {
    match u32::try_from(number(value)?) {
        Ok(0) => Err(Errno::INVAL),
        Ok(number) => Ok(number),
        Err(_) => Err(Errno::RANGE),
    }
}

/// Parses a boolean as the kernel does.
fn parse_bool(value: &str) -> Result<bool, Errno> {
    let value = value.strip_suffix('\n').unwrap_or(value).to_ascii_lowercase();
    match value.as_bytes() {
        [b'1' | b'y' | b't', ..] | [b'o', b'n', ..] => Ok(true),
        [b'0' | b'n' | b'f', ..] | [b'o', b'f', ..] => Ok(false),
        _ => Err(Errno::INVAL),
    }
}

impl Params {
    fn change(&mut self, name: &str, value: &str) -> Result<(), Errno> {
        match name {
            "active_request_timeout" => self.active_request_timeout = positive(value)?,
            "default_archive_id" => self.default_archive_id = positive(value)?,
            "grace_delay" => self.grace_delay = positive(value)?,
            "loop_period" => self.loop_period = positive(value)?,
            "max_requests" => match number(value)? {
                0 => return Err(Errno::INVAL),
                max => self.max_requests = max,
            },
            "remove_archive_on_last_unlink" => self.remove_archive_on_last_unlink = parse_bool(value)?,
            "policy" => self.policy.change(value)?,
            "user_request_mask" => self.user_request_mask = mask_of(value)?,
            "group_request_mask" => self.group_request_mask = mask_of(value)?,
            "other_request_mask" => self.other_request_mask = mask_of(value)?,
            _ if SYSFS.contains(&name) || DEBUGFS.contains(&name) => return Err(Errno::ACCES),
            _ => return Err(Errno::NOENT),
        }
        Ok(())
    }
}

/// Returns whether `hsm/NAME` or `hsm_control` can be written.
pub(super) fn writable(name: &str) -> bool {
    !matches!(
        name,
        "actions" | "active_requests" | "agents" | "archive_count" | "remove_count" | "restore_count"
    )
}

impl Mdt {
    /// Returns the content of `hsm/NAME` or `hsm_control`, including newlines, or `None` for an unknown name.
    pub fn param(&self, name: &str) -> Option<String> {
        let params = &self.params;
        let count = |action| {
            let of_action = self.running.iter().filter(|running| running.record.action == action);
            format!("{}\n", of_action.count())
        };
        Some(match name {
            "hsm_control" => format!("{}\n", self.state.name()),
            "active_request_timeout" => format!("{}\n", params.active_request_timeout),
            "archive_count" => count(Action::Archive),
            "default_archive_id" => format!("{}\n", params.default_archive_id),
            "grace_delay" => format!("{}\n", params.grace_delay),
            "loop_period" => format!("{}\n", params.loop_period),
            "max_requests" => format!("{}\n", params.max_requests),
            "remove_archive_on_last_unlink" => {
                format!("{}\n", u8::from(params.remove_archive_on_last_unlink))
            }
            "remove_count" => count(Action::Remove),
            "restore_count" => count(Action::Restore),
            "actions" => self.records().map(print::action_line).collect(),
            "active_requests" => self.running().map(print::active_request_line).collect(),
            "agents" => self.agents().iter().map(print::agent_line).collect(),
            "group_request_mask" => mask_text(params.group_request_mask),
            "other_request_mask" => mask_text(params.other_request_mask),
            "policy" => params.policy.text(),
            "user_request_mask" => mask_text(params.user_request_mask),
            _ => return None,
        })
    }

    /// Writes `hsm/NAME` or `hsm_control`. Returns `None` if the reply comes later. Fails with EACCES for a
    /// read-only parameter, ENOENT for an unknown one, and EINVAL or ERANGE for an invalid value.
    pub(super) fn param_set(
        &mut self,
        now: Time,
        caller: (CallId, ClientId),
        name: &str,
        value: &str,
        effects: &mut Vec<Effect>,
    ) -> Option<Result<(), Errno>> {
        if name == "hsm_control" {
            return self.control(now, caller, value, effects);
        }
        Some(self.params.change(name, value))
    }

    /// Sets the value that a parameter has when the MDT starts, like `lctl set_param -P`. `hsm_control` is
    /// ignored, because the coordinator always starts enabled.
    pub(super) fn keep_param(&mut self, name: &str, value: &str) -> Result<(), Errno> {
        if name == "hsm_control" { Ok(()) } else { self.config.params.change(name, value) }
    }
}
