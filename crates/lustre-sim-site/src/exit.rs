//! How a program fails.

use std::io;
use std::process::ExitCode;

use rustix::io::Errno;

/// An exit code other than 0, and what is said on standard error.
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

    /// `WHAT: No such device`, with the number of the error as exit code.
    pub fn errno(errno: Errno, what: impl std::fmt::Display) -> Self {
        Self::new(errno.raw_os_error(), format!("{what}: {}", strerror(errno.raw_os_error())))
    }

    /// For what the real program can do, and this one cannot.
    pub fn unsupported(what: impl std::fmt::Display) -> Self {
        Self::errno(Errno::OPNOTSUPP, format_args!("{what}, on a stand-in site"))
    }

    pub fn tell(self) -> ExitCode {
        if !self.message.is_empty() {
            eprintln!("{}", self.message);
        }
        ExitCode::from(u8::try_from(self.code).unwrap_or(1))
    }
}

/// Trouble with the site's own files: `EX_SOFTWARE`.
impl From<io::Error> for Exit {
    fn from(error: io::Error) -> Self {
        Self::new(70, format!("lustre-sim-site: {error}"))
    }
}

pub fn strerror(code: i32) -> String {
    let text = io::Error::from_raw_os_error(code).to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}
