//! Prints the HSM settings and request lists of this server's MDTs, in the format of `lctl get_param`.
//!
//! This code runs in a reader process. [`crate::hsm_stream`] forwards the output to the HSM daemon.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;

use clap::ValueEnum;

use crate::parameters::Parameters;

/// The settings that every listing contains, if this Lustre version has them.
const SETTINGS: [&str; 5] =
    ["hsm_control", "hsm/max_requests", "hsm/active_request_timeout", "hsm/loop_period", "hsm/grace_delay"];
const BUFFER_BYTES: usize = 64 << 10;
/// `LUSTRE_MAXFSNAME`.
const MAX_FSNAME_BYTES: usize = 8;

/// The content of a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum HsmList {
    /// The settings and the registered copytools
    Settings,
    /// The settings, the copytools, and the requests that were sent to a copytool
    ActiveRequests,
    /// The settings, the copytools, and the whole request log
    Actions,
}

impl HsmList {
    /// Returns the name that the command line and the URL use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Settings => "settings",
            Self::ActiveRequests => "active_requests",
            Self::Actions => "actions",
        }
    }

    /// Returns the files below an MDT's directory that the listing must contain.
    fn required_files(self) -> &'static [&'static str] {
        // Read the list of copytools last. It then includes every copytool that has received one of the
        // listed requests.
        match self {
            Self::Settings => &["hsm/agents"],
            Self::ActiveRequests => &["hsm/active_requests", "hsm/agents"],
            Self::Actions => &["hsm/actions", "hsm/agents"],
        }
    }
}

/// The reason why a listing is missing or incomplete.
#[derive(Debug, thiserror::Error)]
pub enum ListError {
    #[error(
        "cannot open {path}: it does not exist; either the MDT is being mounted or unmounted, or debugfs is \
         not mounted at /sys/kernel/debug"
    )]
    Missing { path: String },
    /// A list cannot be opened. [`Parameters`] has recorded this problem, with its path and its cause.
    #[error("{problem}")]
    Inaccessible { problem: String },
    #[error("cannot read {path}: {source}")]
    Read { path: String, source: io::Error },
    #[error("cannot print the listing: {0}")]
    Print(#[source] io::Error),
}

/// Returns whether `name` can be the name of a Lustre file system.
pub fn is_fsname(name: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    (1..=MAX_FSNAME_BYTES).contains(&name.len()) && name.bytes().all(is_valid)
}

/// Prints a listing for all MDTs of `fsname` on this server. Memory use does not depend on its length.
///
/// # Errors
/// Fails if a list cannot be read to its end. The output is then incomplete.
pub fn print(root: &Path, fsname: &str, list: HsmList) -> Result<(), ListError> {
    let files = open_files(&Parameters::below(root), fsname, list)?;
    let mut output = BufWriter::with_capacity(BUFFER_BYTES, io::stdout().lock());
    for (path, file) in files {
        if let Err(source) = copy_parameter(&path, file, &mut output) {
            // Discard the buffered output. If nothing has been printed yet, the HTTP server can still send an
            // error response that gives the cause.
            drop(output.into_parts());
            return Err(ListError::Read { path, source });
        }
    }
    output.flush().map_err(ListError::Print)
}

/// Opens the files of a listing in the order in which they are printed. Returns each with its path.
///
/// A setting that cannot be opened is left out, but a missing list is an error. The result is empty if this
/// server has no MDT of `fsname`.
fn open_files(
    parameters: &Parameters,
    fsname: &str,
    list: HsmList,
) -> Result<Vec<(String, File)>, ListError> {
    let mut files = Vec::new();
    for mdt in parameters.names("mdt") {
        if mdt.rsplit_once("-MDT").is_none_or(|(name, _)| name != fsname) {
            continue;
        }

        for name in SETTINGS {
            let path = format!("mdt/{mdt}/{name}");
            if let Some(file) = parameters.open(&path) {
                files.push((path, file));
            }
        }

        // Omitting a list would make it look empty.
        for name in list.required_files() {
            let path = format!("mdt/{mdt}/{name}");
            let Some(file) = parameters.open(&path) else {
                // `open` records a problem for every error other than a missing file.
                return Err(match parameters.problems().pop() {
                    Some(problem) => ListError::Inaccessible { problem },
                    None => ListError::Missing { path },
                });
            };
            files.push((path, file));
        }
    }
    Ok(files)
}

/// Writes `NAME=VALUE` for a setting, or `NAME=` and one line per entry for a list.
fn copy_parameter(path: &str, file: File, output: &mut impl Write) -> io::Result<()> {
    let is_setting = SETTINGS.iter().any(|name| path.ends_with(name));
    write!(output, "{}={}", path.replace('/', "."), if is_setting { "" } else { "\n" })?;
    let mut input = BufReader::with_capacity(BUFFER_BYTES, file);
    let mut is_in_line = is_setting;
    loop {
        let part = input.fill_buf()?;
        let Some(last) = part.last() else { break };
        is_in_line = *last != b'\n';
        output.write_all(part)?;
        let length = part.len();
        input.consume(length);
    }
    match (is_in_line, is_setting) {
        (false, _) => Ok(()),
        (true, true) => writeln!(output),
        (true, false) => Err(io::Error::other("the list ends in the middle of a line")),
    }
}
