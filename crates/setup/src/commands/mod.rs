//! Runs the subcommands of `ctool setup`.

mod apply;
mod bundle;
mod init;
mod install;
mod status;

use std::io::ErrorKind;
use std::path::Path;
use std::process::ExitCode;

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::console::{print_error, run_async};
use coordinatool_cli_common::text::{count, hosts};
use coordinatool_system::files::read_whole;
use coordinatool_yaml::MAX_TEXT_BYTES;

use self::apply::Goal;
pub use self::status::{HostFinding, HostFindingKind, examine_hosts};
use crate::control::keys::Keys;
use crate::options::{SetupCommand, SiteAccess, SiteFile};
use crate::plan;
use crate::site::Site;

/// Prompts the administrator, and returns whether the command may continue.
type Confirm = fn() -> bool;

/// The administrator did not confirm. The prompt has printed the reason.
#[derive(Debug, thiserror::Error)]
#[error("not confirmed")]
struct NotConfirmed;

/// Runs a command, and prints its error. `confirm` prompts before any change.
pub fn run(command: &SetupCommand, confirm: Confirm) -> ExitCode {
    // A core dump would contain private keys.
    coordinatool_system::keep_secrets();
    run_async(async {
        let result = match command {
            SetupCommand::Init(site) => init::run(&site.file),
            SetupCommand::Apply(options) => apply::run(options, Goal::Apply, confirm).await,
            SetupCommand::Renew(options) => apply::run(options, Goal::Renew, confirm).await,
            SetupCommand::ReplaceAuthority(options) => {
                apply::run(options, Goal::ReplaceAuthority, confirm).await
            }
            SetupCommand::Status(access) => status::run(access).await,
            SetupCommand::Bundle(options) => bundle::run(options),
            SetupCommand::Install(options) => install::run(options, confirm).await,
            SetupCommand::Step => install::run_step().await,
        };
        match result {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) if error.is::<NotConfirmed>() => ExitCode::from(2),
            Err(error) => {
                print_error(&error.to_string());
                ExitCode::FAILURE
            }
        }
    })
}

/// Reads the site file, and locks the keys next to it.
fn open(SiteFile { file }: &SiteFile) -> Result<(Site, Keys)> {
    let name = file.display().to_string();
    let text = match read_whole(file, MAX_TEXT_BYTES as u64) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(format!(
                "{name} does not exist; run this command on the host that has the site file, or create one \
                 with `ctool setup init`"
            )
            .into());
        }
        text => text.with_context(|| format!("cannot read {name}"))?,
    };

    let site = plan::load(&String::from_utf8_lossy(&text), &name).map_err(|problems| {
        problems.iter().for_each(|problem| print_error(&problem.to_string()));
        format!("the site file has {}; see coordinatool-site.yaml(5)", count(problems.len() as u64, "error"))
    })?;
    let keys = Keys::open(directory_of(file), &site)?;
    Ok((site, keys))
}

fn directory_of(file: &Path) -> &Path {
    file.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
}

/// Returns the hosts to contact, and those that `--skip` names.
fn select_hosts(access: &SiteAccess, site: &Site, keys: &Keys) -> Result<(Vec<String>, Vec<String>)> {
    let skipped = hosts(&access.skip)?;
    let mut selected = keys.hosts(site);
    if let Some(unknown) = skipped.iter().find(|host| !selected.contains(host)) {
        return Err(format!("--skip names {unknown}, which is not a host of the site").into());
    }
    selected.retain(|host| !skipped.contains(host));
    Ok((selected, skipped))
}
