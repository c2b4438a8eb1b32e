//! The client that `lustre-sim` and tests use to send requests to an embedded Lustre server.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use lustreapi_sys::abi::LUSTRE_VOLATILE_HDR;
use lustreapi_sys::{Fid, ioctl as num};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::Value;

use crate::control::{CallRecord, Command, LayoutChange, LayoutOutcome, Status, Storage, Until};
use crate::mdt::ParamFile;
use crate::protocol;
use crate::storage::{Layout, OstSettings};

/// The error of a failed request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The path is not in an embedded file system with a running server.
    #[error("{}: not in an embedded Lustre", .0.display())]
    NotThere(PathBuf),
    /// The server is unreachable, or a file cannot be opened.
    #[error("{context}: {error}")]
    Io { context: String, error: io::Error },
    /// The server rejected the request.
    #[error("{context}: {text}")]
    Refused {
        context: String,
        /// A positive errno.
        errno: i32,
        /// The server's error message, or the description of the errno.
        text: String,
    },
}

impl ClientError {
    /// Returns the errno, if the error has one.
    pub fn errno(&self) -> Option<i32> {
        match self {
            ClientError::NotThere(_) => Some(libc::ENOTTY),
            ClientError::Io { error, .. } => error.raw_os_error(),
            ClientError::Refused { errno, .. } => Some(*errno),
        }
    }
}

/// The HSM state of a file, as `HSM_STATE_GET` returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileState {
    /// `HS_*` flags.
    pub flags: u32,
    pub archive_id: u32,
}

/// A client of one embedded Lustre. It stores only the file system's location, and opens a new connection for
/// each request.
#[derive(Debug, Clone)]
pub struct Client {
    root: PathBuf,
    number: u32,
}

impl Client {
    /// Creates a client for the embedded Lustre that contains `path`.
    pub fn of(path: &Path) -> Result<Self, ClientError> {
        let root = protocol::root_of(path).ok_or_else(|| ClientError::NotThere(path.to_path_buf()))?;
        Ok(Self { root, number: protocol::client_from_environment() })
    }

    /// Returns the file system's root as this client sees it.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the file system's name.
    pub fn fsname(&self) -> io::Result<String> {
        let name = std::fs::read_to_string(self.root.join(protocol::FSNAME_FILE))?;
        Ok(name.trim_end().to_owned())
    }

    /// Sets the number of the simulated client node that sends the requests.
    pub fn numbered(mut self, number: u32) -> Self {
        self.number = number;
        self
    }

    pub(crate) fn open(&self, path: &Path) -> Result<File, ClientError> {
        use std::os::unix::fs::OpenOptionsExt;
        let opened = File::options().read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOFOLLOW).open(path);
        opened.map_err(|error| ClientError::Io { context: path.display().to_string(), error })
    }

    /// Sends a command with the descriptors that it requires.
    pub fn command(&self, command: &Command, fds: &[BorrowedFd<'_>]) -> Result<Value, ClientError> {
        self.command_as(command, fds)
    }

    /// Like [`Client::command`], but deserializes the reply as `T`.
    pub fn command_as<T: serde::de::DeserializeOwned>(
        &self,
        command: &Command,
        fds: &[BorrowedFd<'_>],
    ) -> Result<T, ClientError> {
        let context =
            || format!("{}: {}", self.root.display(), serde_json::to_string(command).unwrap_or_default());
        let io_error = |error| ClientError::Io { context: context(), error };
        let body = serde_json::to_vec(command).map_err(|e| io_error(e.into()))?;
        let root = protocol::path_bytes(&self.root);
        let (rc, answer) =
            protocol::call_vec(root, protocol::OP_CONTROL, self.number, &body, fds).map_err(io_error)?;
        if rc < 0 {
            let text = String::from_utf8_lossy(&answer).into_owned();
            return Err(ClientError::Refused { context: self.root.display().to_string(), errno: -rc, text });
        }
        serde_json::from_slice(&answer).map_err(|e| io_error(e.into()))
    }

    /// Sends an ioctl for `fd`. `context` is the prefix of error messages.
    pub fn ioctl(
        &self,
        context: &str,
        number: u64,
        body: &[u8],
        fd: BorrowedFd<'_>,
    ) -> Result<(i32, Vec<u8>), ClientError> {
        let root = protocol::path_bytes(&self.root);
        let (rc, answer) = protocol::call_vec(root, number, self.number, body, &[fd])
            .map_err(|error| ClientError::Io { context: context.to_owned(), error })?;
        if rc < 0 {
            let text = io::Error::from_raw_os_error(-rc).to_string();
            return Err(ClientError::Refused { context: context.to_owned(), errno: -rc, text });
        }
        Ok((rc, answer))
    }

    fn words(&self, path: &Path, number: u64, len: usize) -> Result<Vec<u32>, ClientError> {
        let file = self.open(path)?;
        let context = path.display().to_string();
        let (_, answer) = self.ioctl(&context, number, &[], file.as_fd())?;
        if answer.len() < len {
            let error = io::ErrorKind::UnexpectedEof.into();
            return Err(ClientError::Io { context, error });
        }
        Ok(answer.as_chunks().0.iter().map(|&word| u32::from_ne_bytes(word)).collect())
    }

    /// Returns the FID of a file. The server assigns the FID on first use.
    pub fn fid(&self, path: &Path) -> Result<Fid, ClientError> {
        let w = self.words(path, protocol::ioctl::PATH2FID, 16)?;
        Ok(Fid::new(u64::from(w[0]) | (u64::from(w[1]) << 32), w[2], w[3]))
    }

    /// Returns all paths of a file or directory, relative to the root.
    pub fn paths_of(&self, fid: Fid) -> Result<Vec<PathBuf>, ClientError> {
        const PATH_BUFFER_BYTES: u32 = libc::PATH_MAX as u32;
        let root = self.open(&self.root)?;
        let mut paths = Vec::new();
        loop {
            // `struct getinfo_fid2path`: FID, record number, link number and size of the path buffer.
            let link = paths.len() as u32;
            let mut body = Vec::with_capacity(32);
            body.extend_from_slice(&fid.seq.to_ne_bytes());
            for word in [fid.oid, fid.ver, u32::MAX, u32::MAX, link, PATH_BUFFER_BYTES] {
                body.extend_from_slice(&word.to_ne_bytes());
            }
            let (_, answer) = self.ioctl(&fid.to_string(), num::FID2PATH, &body, root.as_fd())?;
            let (head, path) = answer.split_at_checked(32).unwrap_or((&[0; 32], &[]));
            let path = path.split(|byte| *byte == 0).next().unwrap_or_default();
            paths.push(PathBuf::from(std::ffi::OsStr::from_bytes(path)));
            // The server increments the link number if there are more links.
            if head[24..28] == link.to_ne_bytes() {
                return Ok(paths);
            }
        }
    }

    /// Assigns `fid` to a file that has no FID yet.
    pub fn adopt(&self, path: &Path, fid: Fid) -> Result<(), ClientError> {
        let file = self.open(path)?;
        self.command(&Command::Adopt { fid: Some(fid.to_string()) }, &[file.as_fd()]).map(drop)
    }

    /// Creates a directory whose files are placed on MDT `mdt`.
    pub fn mkdir(&self, path: &Path, mdt: u32) -> Result<(), ClientError> {
        let io_error = |error| ClientError::Io { context: path.display().to_string(), error };
        // Create the directory under a volatile name, which the server ignores. Otherwise the server could
        // give it a FID on the parent's MDT before the requested MDT is set.
        let hidden = path.with_file_name(format!(
            "{LUSTRE_VOLATILE_HDR}{}-{:?}",
            std::process::id(),
            std::thread::current().id()
        ));
        std::fs::create_dir(&hidden).map_err(io_error)?;
        let publish = || {
            self.command(&Command::DirectoryMdt { index: mdt }, &[self.open(&hidden)?.as_fd()])?;
            renameat_with(CWD, &hidden, CWD, path, RenameFlags::NOREPLACE)
                .map_err(|error| io_error(error.into()))
        };
        publish().inspect_err(|_| drop(std::fs::remove_dir(&hidden)))
    }

    /// Returns a file's HSM state (`HSM_STATE_GET`).
    pub fn state(&self, path: &Path) -> Result<FileState, ClientError> {
        let w = self.words(path, num::HSM_STATE_GET, 32)?;
        Ok(FileState { flags: w[0], archive_id: w[1] })
    }

    /// Returns a file's current action (`HSM_ACTION`) as state (`HPS_*`), action (`HUA_*`), offset and
    /// length.
    pub fn action(&self, path: &Path) -> Result<(u32, u32, u64, u64), ClientError> {
        let w = self.words(path, num::HSM_ACTION, 24)?;
        let long = |at: usize| u64::from(w[at]) | (u64::from(w[at + 1]) << 32);
        Ok((w[0], w[1], long(2), long(4)))
    }

    /// Changes a file's HSM flags (`HSM_STATE_SET`). Also sets the archive id, unless `archive_id` is 0.
    pub fn set_state(&self, path: &Path, set: u64, clear: u64, archive_id: u32) -> Result<(), ClientError> {
        let file = self.open(path)?;
        let valid: u32 = 3 | if archive_id > 0 { 4 } else { 0 };
        let mut body = Vec::with_capacity(24);
        body.extend_from_slice(&valid.to_ne_bytes());
        body.extend_from_slice(&archive_id.to_ne_bytes());
        body.extend_from_slice(&set.to_ne_bytes());
        body.extend_from_slice(&clear.to_ne_bytes());
        self.ioctl(&path.display().to_string(), num::HSM_STATE_SET, &body, file.as_fd()).map(drop)
    }

    /// Submits one `HSM_REQUEST` with the action `hua` (`HUA_*`) for whole files.
    pub fn request(
        &self,
        hua: u32,
        archive_id: u32,
        flags: u64,
        files: &[&Path],
        data: &[u8],
    ) -> Result<(), ClientError> {
        let mut fids = Vec::new();
        for file in files {
            fids.push(self.fid(file)?);
        }
        self.request_fids(hua, archive_id, flags, &fids, data)
    }

    /// Like [`Client::request`], but identifies the files by FID.
    pub fn request_fids(
        &self,
        hua: u32,
        archive_id: u32,
        flags: u64,
        fids: &[Fid],
        data: &[u8],
    ) -> Result<(), ClientError> {
        let mut body = Vec::new();
        body.extend_from_slice(&hua.to_ne_bytes());
        body.extend_from_slice(&archive_id.to_ne_bytes());
        body.extend_from_slice(&flags.to_ne_bytes());
        body.extend_from_slice(&(fids.len() as u32).to_ne_bytes());
        body.extend_from_slice(&(data.len() as u32).to_ne_bytes());
        for fid in fids {
            body.extend_from_slice(&fid.seq.to_ne_bytes());
            body.extend_from_slice(&fid.oid.to_ne_bytes());
            body.extend_from_slice(&fid.ver.to_ne_bytes());
            body.extend_from_slice(&0u64.to_ne_bytes());
            body.extend_from_slice(&u64::MAX.to_ne_bytes());
        }
        body.extend_from_slice(data);
        if body.len() > protocol::MAX_REQUEST {
            return Err(ClientError::Refused {
                context: "request".to_owned(),
                errno: libc::E2BIG,
                text: io::Error::from_raw_os_error(libc::E2BIG).to_string(),
            });
        }
        let root = self.open(&self.root)?;
        self.ioctl("request", num::HSM_REQUEST, &body, root.as_fd()).map(drop)
    }

    /// Reads a file as on a real Lustre: if the file is released, blocks until it has been restored.
    pub fn read(&self, path: &Path) -> Result<Vec<u8>, ClientError> {
        let file = self.open(path)?;
        self.command(&Command::Access, &[file.as_fd()])?;
        std::fs::read(path).map_err(|error| ClientError::Io { context: path.display().to_string(), error })
    }

    /// Waits for a condition.
    pub fn wait(&self, until: Until, timeout: std::time::Duration) -> Result<(), ClientError> {
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        self.command(&Command::Wait { until, timeout_ms }, &[]).map(drop)
    }

    /// Returns the output of `lctl get_param PATTERN`.
    pub fn get_param(&self, pattern: &str) -> Result<String, ClientError> {
        let answer = self.command(&Command::GetParam { pattern: pattern.to_owned() }, &[])?;
        Ok(answer.as_str().unwrap_or_default().to_owned())
    }

    /// Sets parameters like `lctl set_param`.
    pub fn set_param(&self, pattern: &str, value: &str) -> Result<(), ClientError> {
        self.set(pattern, value, false)
    }

    /// Sets parameters like `lctl set_param -P`. An unmatched pattern or an invalid value is silently
    /// ignored.
    pub fn set_param_permanently(&self, pattern: &str, value: &str) -> Result<(), ClientError> {
        self.set(pattern, value, true)
    }

    fn set(&self, pattern: &str, value: &str, permanent: bool) -> Result<(), ClientError> {
        let pattern = pattern.to_owned();
        let value = value.to_owned();
        self.command(&Command::SetParam { pattern, value, permanent }, &[]).map(drop)
    }

    /// Returns the sysfs and debugfs files of the parameters.
    pub fn param_files(&self) -> Result<Vec<ParamFile>, ClientError> {
        self.typed(&Command::ParamFiles)
    }

    /// Registers a changelog user and returns its full name, such as `cl1` or `cl2-NAME`.
    pub fn register_changelog_user(&self, mdt: u32, name: Option<&str>) -> Result<String, ClientError> {
        self.typed(&Command::RegisterChangelogUser { mdt, name: name.map(str::to_owned) })
    }

    /// Removes a changelog user, given as `clN` or by name, and returns its number.
    pub fn deregister_changelog_user(&self, mdt: u32, user: &str) -> Result<u32, ClientError> {
        self.typed(&Command::DeregisterChangelogUser { mdt, user: user.to_owned() })
    }

    pub fn storage(&self) -> Result<Storage, ClientError> {
        self.typed(&Command::Storage)
    }

    pub fn set_ost(&self, index: u32, settings: OstSettings) -> Result<(), ClientError> {
        self.typed(&Command::SetOst { index, settings })
    }

    pub fn create_pool(&self, pool: &str) -> Result<(), ClientError> {
        self.typed(&Command::CreatePool { pool: pool.to_owned() })
    }

    pub fn add_to_pool(&self, pool: &str, ost: u32) -> Result<(), ClientError> {
        self.typed(&Command::AddToPool { pool: pool.to_owned(), ost })
    }

    pub fn layout(&self, path: &Path) -> Result<Layout, ClientError> {
        self.command_as(&Command::Layout, &[self.open(path)?.as_fd()])
    }

    pub fn change_layout(&self, path: &Path, change: LayoutChange) -> Result<LayoutOutcome, ClientError> {
        self.command_as(&Command::ChangeLayout { change }, &[self.open(path)?.as_fd()])
    }

    /// Returns the server's state.
    pub fn status(&self) -> Result<Status, ClientError> {
        self.typed(&Command::Status)
    }

    /// Returns the calls that the server has served.
    pub fn calls(&self) -> Result<Vec<CallRecord>, ClientError> {
        self.typed(&Command::Calls)
    }

    /// Returns the history of every request, as JSON with the fields `entries` and `strays`.
    pub fn ledger(&self) -> Result<Value, ClientError> {
        self.command(&Command::Ledger, &[])
    }

    fn typed<T: serde::de::DeserializeOwned>(&self, command: &Command) -> Result<T, ClientError> {
        let answer = self.command(command, &[])?;
        serde_json::from_value(answer)
            .map_err(|e| ClientError::Io { context: self.root.display().to_string(), error: e.into() })
    }
}
