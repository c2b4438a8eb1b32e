//! `ctool support-bundle`: packs versions, configuration, status and logs for a bug report.
//!
//! A bundle contains only what is listed: `collect` lists the files and the commands, and `configuration`
//! lists the keys whose values are harmless. Such a list is not possible for free text, such as logs.
//! `secrets` therefore searches free text for the values that were hidden in the configuration, and for the
//! usual forms of credentials.

mod collect;
mod configuration;
mod secrets;
mod tar;

use std::path::PathBuf;

use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::text::{count, shown, size};
use coordinatool_system::atomic_file;

use self::collect::{Bundle, Content};
use crate::local::this_host;
use crate::options::tree::SupportBundleOptions;
use crate::outcome::{CommandError, CommandResult, Outcome, runtime};

const README: &str = "\
This bundle was written by `ctool support-bundle`. Review it before you share it: it has the names of hosts,
users and files. In configuration files, `(hidden)` replaces each value that is not known to be harmless.
The comments in these files are removed. The `config` directory has only the files of this host. To collect
the files of another host, run the command on that host.
";

pub(crate) fn run(options: &SupportBundleOptions) -> CommandResult {
    let now = jiff::Timestamp::now();
    let name = format!("ctool-support-{}-{}", this_host(), now.strftime("%Y%m%dT%H%M%SZ"));
    let path = options.file.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let cannot_write = |error| CommandError::Failed(format!("cannot create {}: {error}", shown(&path)));
    if path.symlink_metadata().is_ok() {
        return Err(cannot_write(std::io::ErrorKind::AlreadyExists.into()));
    }

    let bundle = runtime()?.block_on(collect::all(options.since));
    let files = without_secrets(&bundle);
    let archive = tar::compressed(&name, &files, now.as_second()).map_err(cannot_write)?;
    atomic_file::create(&path, &archive, 0o600).map_err(cannot_write)?;

    for omission in &bundle.omissions {
        print_error(&format!("not in the bundle: {}", bundle.secrets.scrub(omission)));
    }
    let contents = format!("{}, {}", count(files.len() as u64, "file"), size(archive.len() as u64));
    say(&format!("wrote {} ({contents}); review it before you share it", shown(&path)));
    Ok(Outcome::Done)
}

/// Returns the name and the final text of each file. This runs last, when all secrets are known.
fn without_secrets(bundle: &Bundle) -> Vec<(String, String)> {
    let mut readme = README.to_owned();
    for omission in &bundle.omissions {
        readme += &format!("\nNot in the bundle: {}\n", bundle.secrets.scrub(omission));
    }

    let mut files = vec![("README".to_owned(), readme)];
    for (name, content) in &bundle.files {
        let text = match content {
            Content::Filtered(text) => text.clone(),
            Content::Text(text) => bundle.secrets.scrub(text),
            Content::Json(value) => format!("{:#}\n", bundle.secrets.scrub_json(value)),
        };
        files.push((name.clone(), text));
    }
    files
}
