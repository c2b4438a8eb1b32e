//! Formats output exactly as `lctl` and `lfs` print it.

use std::fmt::Write;

use lustreapi_sys::abi::{
    HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HS_NOARCHIVE, HS_NORELEASE, HS_RELEASED,
};

use super::{Action, Agent, Behaviour, CurrentAction, HsmState, Record, Running};

/// The number of data bytes that are printed (`hai_dump_data_field` with a 12-byte buffer).
const PRINTED_DATA_BYTES: usize = 5;
/// An older `lctl` prints a parameter's name and value on separate lines if `NAME=VALUE` has at least this
/// many bytes.
const LONG_PARAMETER_BYTES: usize = 80;

fn hex(data: &[u8]) -> String {
    data.iter().take(PRINTED_DATA_BYTES).fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02X}");
        text
    })
}

/// Formats the fields from `fid=` to `gid=`, which `hsm/actions` and `hsm/active_requests` share.
fn common(record: &Record) -> String {
    format!(
        "fid={} dfid={} compound/cookie=0x0/{:#x} action={} archive#={} flags={:#x} extent={:#x}-{:#x} gid=0x0",
        record.fid,
        record.dfid,
        record.cookie,
        record.action.name(),
        record.archive_id as i32,
        record.flags,
        record.extent.offset,
        record.extent.length,
    )
}

/// Formats a line of `hsm/actions`.
pub(super) fn action_line(record: &Record) -> String {
    format!(
        "lrh=[type=10680000 len={} idx={}/{}] {} datalen={} status={} data=[{}]\n",
        record.lrh_len(),
        record.index.catalogue,
        record.index.record,
        common(record),
        record.data.len(),
        record.status.name(),
        hex(&record.data),
    )
}

/// Formats a line of `hsm/active_requests`.
pub(super) fn active_request_line(running: &Running) -> String {
    format!(
        "{} data=[{}] canceled={} uuid={} done={}\n",
        common(&running.record),
        hex(&running.record.data),
        u8::from(running.cancel.is_some()),
        running.uuid,
        running.progress.total(),
    )
}

/// Formats a line of `hsm/agents`.
pub(super) fn agent_line(agent: &Agent) -> String {
    let archives: Vec<String> = agent.archives.iter().map(u32::to_string).collect();
    let archives = if archives.is_empty() { "ANY".to_owned() } else { archives.join(",") };
    let Agent { uuid, current, ok, errors, .. } = agent;
    format!("uuid={uuid} archive_id={archives} requests=[current:{current} ok:{ok} errors:{errors}]\n")
}

/// Formats a value from [`super::Mdt::param`] like `lctl get_param`. A short value follows `name=` directly,
/// and a longer one starts on the next line. The result is empty or ends with a newline.
pub fn lctl_get_param(name: &str, value: &str, behaviour: Behaviour) -> String {
    if value.is_empty() && !behaviour.prints_every_name {
        return String::new();
    }

    let value = value.strip_suffix('\n').unwrap_or(value);
    let is_long = !behaviour.prints_every_name && name.len() + value.len() + 1 >= LONG_PARAMETER_BYTES;
    if is_long || value.contains('\n') { format!("{name}=\n{value}\n") } else { format!("{name}={value}\n") }
}

/// Formats a file's state like `lfs hsm_state`, without the newline.
pub fn lfs_hsm_state(path: &str, state: HsmState) -> String {
    let mut text = format!("{path}: ({:#010x})", state.flags);
    let names = [
        (HS_RELEASED, "released"),
        (HS_EXISTS, "exists"),
        (HS_DIRTY, "dirty"),
        (HS_ARCHIVED, "archived"),
        (HS_NORELEASE, "never_release"),
        (HS_NOARCHIVE, "never_archive"),
        (HS_LOST, "lost_from_hsm"),
    ];
    for (flag, name) in names {
        if state.flags & flag != 0 {
            text.push(' ');
            text.push_str(name);
        }
    }
    if state.archive_id != 0 {
        let _ = write!(text, ", archive_id:{}", state.archive_id as i32);
    }
    text
}

/// Formats a file's current action like `lfs hsm_action`, without the newline.
pub fn lfs_hsm_action(path: &str, current: CurrentAction) -> String {
    let Some(action) = current.action else { return format!("{path}: NOOP") };
    let name = action.name();
    let location = current.location;
    let end = location.offset.wrapping_add(location.length);
    let state = if current.running { "running" } else { "waiting" };
    if current.running && matches!(action, Action::Archive | Action::Restore) {
        format!("{path}: {name} {state} ({} bytes moved)", location.length)
    } else if end == u64::MAX {
        format!("{path}: {name} {state} (from {} to EOF)", location.offset)
    } else {
        format!("{path}: {name} {state} (from {} to {end})", location.offset)
    }
}
