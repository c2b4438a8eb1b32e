//! `ctool policy import`.

use std::io;
use std::path::Path;

use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::policy::ImportOptions;
use coordinatool_policy_core::robinhood::{self, Sources};

use super::{Exit, Result};
use crate::setup::{self, SystemAccounts};

struct SystemSources;

impl Sources for SystemSources {
    fn read(&self, path: &Path) -> io::Result<String> {
        setup::read_text(path).map_err(io::Error::other)
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

pub(super) fn run(options: &ImportOptions) -> Result<Exit> {
    let import = robinhood::import(&options.file, &SystemSources, &SystemAccounts)
        .map_err(|error| error.to_string())?;
    print(&import.yaml);
    for note in &import.notes {
        print_error(&format!("note: {note}"));
    }
    for failure in &import.failed {
        print_error(&failure.to_string());
    }
    if import.converted.is_empty() {
        return Err(Exit::Failure.because("no policy was converted"));
    }
    print_error(&format!(
        "converted {}; review the result with `ctool policy preview FILE`",
        import.converted.join(", ")
    ));
    Ok(Exit::success_if(import.failed.is_empty()))
}
