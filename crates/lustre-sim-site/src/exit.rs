//! The error type of the mock programs.

use std::io;
use std::process::ExitCode;

use rustix::io::Errno;

// Lustre's programs use errno values as exit codes.
pub const ENOENT: i32 = Errno::NOENT.raw_os_error();
pub const EEXIST: i32 = Errno::EXIST.raw_os_error();
pub const ENODEV: i32 = Errno::NODEV.raw_os_error();
pub const EINVAL: i32 = Errno::INVAL.raw_os_error();
/// The exit code for an error in the mock itself (`sysexits.h`).
pub const EX_SOFTWARE: i32 = 70;

/// A non-zero exit code and the message to print on standard error.
#[derive(Debug)]
pub struct Exit {
    pub code: i32,
    pub message: String,
}

pub type Result<T = ()> = std::result::Result<T, Exit>;

impl Exit {
    pub fn new(code: i32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Creates an error such as `CONTEXT: No such device`, with the errno as its exit code.
    pub fn errno(errno: Errno, context: impl std::fmt::Display) -> Self {
        Self::new(errno.raw_os_error(), format!("{context}: {}", strerror(errno.raw_os_error())))
    }

    /// Creates the error for a feature of the real program that the mock does not implement.
    pub fn unsupported(context: impl std::fmt::Display) -> Self {
        Self::errno(Errno::OPNOTSUPP, format_args!("{context} (not implemented by lustre-sim-site)"))
    }

    pub fn report(self) -> ExitCode {
        if !self.message.is_empty() {
            eprintln!("{}", self.message);
        }
        ExitCode::from(u8::try_from(self.code).unwrap_or(1))
    }
}

/// An I/O error on the site's own files exits with `EX_SOFTWARE`.
impl From<io::Error> for Exit {
    fn from(error: io::Error) -> Self {
        Self::new(EX_SOFTWARE, format!("lustre-sim-site: {error}"))
    }
}

pub fn strerror(code: i32) -> String {
    let text = io::Error::from_raw_os_error(code).to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}
