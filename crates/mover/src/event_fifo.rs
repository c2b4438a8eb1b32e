//! `--event-fifo`: the JSON events of liblustreapi (`llapi_hsm_log_ct_progress`, liblustreapi_hsm.c).

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;

use coordinatool_lustre::mount::Mount;
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::io::Errno;
use serde_json::{Value, json};

use crate::attempt::Attempt;

#[derive(Debug, Clone, Copy)]
pub enum RequestStep {
    Start,
    Running,
    /// Holds 0 or a positive errno.
    End(i32),
}

/// Events are dropped while the FIFO is full or has no reader.
#[derive(Debug)]
pub(crate) struct EventFifo(Option<File>);

impl EventFifo {
    pub(crate) fn open(path: Option<&Path>) -> io::Result<Self> {
        let Some(path) = path else { return Ok(Self(None)) };
        // Events contain the paths of all users' files.
        match mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno.into()),
        }

        // A FIFO can be opened for writing only while it has a reader.
        let reader = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
        if !reader.metadata()?.file_type().is_fifo() {
            return Err(io::Error::other("the path exists and is not a FIFO"));
        }
        let writer = File::options().write(true).custom_flags(libc::O_NONBLOCK).open(path)?;
        Ok(Self(Some(writer)))
    }

    pub(crate) fn registration(&self, event_type: &str, mount: &Mount, archive_count: usize) {
        self.write(|| {
            json!({
                "event_type": event_type,
                "archive": archive_count,
                "mount_point": mount.path().to_string_lossy(),
                "uuid": mount.uuid().unwrap_or_default(),
            })
        });
    }

    pub(crate) fn request(&self, attempt: &Attempt, step: RequestStep) {
        self.write(|| request_event(attempt, step));
    }

    fn write(&self, event: impl FnOnce() -> Value) {
        let Some(mut fifo) = self.0.as_ref() else { return };
        let mut event = event();
        event["event_time"] = jiff::ZonedDateTime::now().strftime("%Y-%m-%d %T %z").to_string().into();
        let _ = fifo.write_all(format!("{event}\n").as_bytes());
    }
}

/// Builds an event in the format of liblustreapi, such as `ARCHIVE_START`, without `event_time`, which
/// `EventFifo::write` adds.
fn request_event(attempt: &Attempt, step: RequestStep) -> Value {
    let item = &attempt.item;
    let mut event = json!({ "source_fid": item.fid.file_name(), "data_fid": item.dfid.file_name() });

    // A remove has no transfer, and neither has a request that has failed before it began to copy.
    if let Some(file) = attempt.transfer.get() {
        event["lustre_path"] = file.path.as_deref().map(Path::to_string_lossy).unwrap_or_default().into();
        event["total_bytes"] = file.size.into();
        event["current_bytes"] = attempt.done_bytes().into();
    }

    let step_name = match step {
        RequestStep::Start => "START",
        RequestStep::Running => "RUNNING",
        // A request ends with an errno, which is 0 for a success.
        RequestStep::End(0) => "FINISH",
        RequestStep::End(libc::ECANCELED) => "CANCEL",
        RequestStep::End(errno) => {
            event["errno"] = errno.into();
            event["error"] = coordinatool_lustre::file::text(&io::Error::from_raw_os_error(errno)).into();
            "ERROR"
        }
    };
    event["event_type"] = format!("{}_{step_name}", item.action).into();
    event
}
