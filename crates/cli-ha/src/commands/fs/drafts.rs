//! `ctool fs discover` and `ctool fs import`: fetch a drafted file system from the manager and write it to
//! `ha.d`.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_cli_common::text::{hosts, one_line};
use coordinatool_ha_api::file_system::Draft;
use coordinatool_ha_io::config_files;
use coordinatool_ha_model::config;
use coordinatool_ha_model::config::File;
use coordinatool_ha_model::file_system::draft::{PoolLayout, append};
use coordinatool_ha_model::jobs::task::QUERY_TIME;
use coordinatool_http_client::address::segment;
use coordinatool_system::atomic_file::PendingFile;
use hyper::Method;
use serde_json::json;

use crate::commands::submit::{CommandRequest, submit_and_wait};
use crate::commands::{confirmation, discover, validate};
use crate::options::{ConfirmOptions, FsDiscoverOptions, FsImportOptions};
use crate::outcome::Outcome;
use crate::output::config::ReloadPreview;

/// Runs `fs discover`: through the manager with `--devices`, and otherwise over ssh.
pub(crate) async fn discover(api: &Api, options: &FsDiscoverOptions, zfs: Option<&PoolLayout>) -> Outcome {
    match &options.devices {
        Some(name) => draft_on_free_devices(api, name, options, zfs).await.unwrap_or_else(|outcome| outcome),
        None => discover::run(&options.over_ssh, false).await,
    }
}

/// Fetches a draft of the file system `name` on the free devices, prints it, and writes it to `ha.d`. Nothing
/// is written with `--print`, or for an existing file system without `--append`. The manager is not reloaded.
/// `zfs` is the layout of the pools, or `None` for ldiskfs. On failure, this prints the error, and returns
/// the exit code in `Err`.
async fn draft_on_free_devices(
    api: &Api,
    name: &str,
    options: &FsDiscoverOptions,
    zfs: Option<&PoolLayout>,
) -> Result<Outcome, Outcome> {
    let hosts = hosts(&options.over_ssh.hosts).map_err(|error| Outcome::usage(&error))?;
    let source_query = match zfs {
        Some(layout) => format!("zfs_devices&layout={}", segment(&layout.to_string())),
        None => "devices".to_owned(),
    };
    let draft =
        fetch_draft(api, name, &format!("{source_query}&hosts={}", segment(&hosts.join(",")))).await?;
    print(&draft.text);

    if options.print {
        return Ok(Outcome::Done);
    }

    // A draft that `extends` has only new OSTs for a file system that is already configured.
    if draft.extends && !options.append {
        print_error(&format!(
            "file system {name} already exists, so the draft was not written; pass --append to add these \
             OSTs to the file system's configuration file"
        ));
        return Ok(Outcome::Done);
    }

    let file = PlannedFile::validated(options.config.as_deref(), name, &draft)?;
    file.write()?;
    let verb = if draft.extends { "extend" } else { "create" };
    print_error(&format!("wrote {}; review it, then run: ctool fs {verb} {name}", file.path.display()));
    Ok(Outcome::Done)
}

/// Runs `fs import`: shows the draft, prompts, writes it and reloads the manager. The file stays in place if
/// the reload fails. On failure, this prints the error, and returns the exit code in `Err`.
pub(crate) async fn import(api: &Api, options: FsImportOptions) -> Result<Outcome, Outcome> {
    let FsImportOptions { name, config, asking: ConfirmOptions { acting: change_options, yes } } = options;

    // The manager drafts the configuration from the targets that are mounted on its hosts.
    let draft = fetch_draft(api, &name, "mounted").await?;
    if !change_options.json {
        print(&draft.text);
    } else if change_options.dry_run {
        say(&json!(draft).to_string());
    }
    if change_options.dry_run {
        return Ok(Outcome::Done);
    }

    // A reload loads all files, so the operator also confirms earlier edits that have not been loaded yet.
    let file = PlannedFile::validated(config.as_deref(), &name, &draft)?;
    let earlier_changes = pending_changes(api).await?;
    for line in &earlier_changes {
        print_error(&format!("the reload will also apply this pending change: {}", one_line(line)));
    }

    if !yes {
        print_error(&format!(
            "the draft will be written to {}, and the manager will reload its configuration",
            file.path.display()
        ));
        if !confirmation::operator_confirms() {
            return Err(Outcome::Usage);
        }
    }
    file.write()?;

    // Check that the manager sees the new file. If it does, the preview of a reload now has an additional
    // change that contains the name of the file system.
    let changes = pending_changes(api).await?;
    let manager_reads_file =
        changes.iter().any(|change| change.contains(&name) && !earlier_changes.contains(change));
    if !manager_reads_file {
        return Err(Outcome::failed(format!(
            "wrote {}, but the manager does not read that directory; copy the file to the manager's ha.d \
             and run `ctool ha reload`",
            file.path.display()
        )));
    }
    Ok(submit_and_wait(api, &[CommandRequest::at("reload", "configuration")], &change_options).await)
}

/// Returns the changes that a reload would make now.
async fn pending_changes(api: &Api) -> Result<Vec<String>, Outcome> {
    let request = CommandRequest::at("reload", "configuration").with("dry_run", true);
    Ok(request.post::<ReloadPreview>(api).await.map_err(report_failure)?.changes)
}

async fn fetch_draft(api: &Api, name: &str, from: &str) -> Result<Draft, Outcome> {
    let path = format!("/api/v1/ha/file-systems/{name}/draft?from={from}");
    let draft: Draft = api.request(Method::GET, &path, None, QUERY_TIME).await.map_err(report_failure)?;
    draft.warnings.iter().for_each(|warning| print_error(&format!("warning: {}", one_line(warning))));
    Ok(draft)
}

fn report_failure(failure: Failure) -> Outcome {
    match &failure.error {
        ApiError::Refused { errors, .. } => errors.iter().for_each(|line| print_error(&one_line(line))),
        other => print_error(&other.to_string()),
    }
    Outcome::of_failure(&failure)
}

/// The new content of a file in `ha.d`. The configuration has been verified to load with it.
struct PlannedFile {
    path: PathBuf,
    text: String,
    extends_existing_file: bool,
}

impl PlannedFile {
    /// Prepares the file in `ha.d` that defines the file system `name`, and verifies that the whole
    /// configuration loads with that file. Writes nothing. `main_path` is the main configuration file, or
    /// `None` for the default. This prints the warnings, or the error before it returns `Err`.
    fn validated(main_path: Option<&Path>, name: &str, draft: &Draft) -> Result<Self, Outcome> {
        let Some(main_path) = main_path.map(Path::to_owned).or_else(validate::default_file) else {
            return Err(report_invalid(
                "no HA configuration found on this host; pass its path with --config",
            ));
        };
        let main_name = main_path.display().to_string();
        let main_text = validate::read_file(&main_path)
            .map_err(|error| report_invalid(format!("cannot read {main_name}: {error}")))?;
        // These are the files in `ha.d`.
        let mut files = config_files::further(&main_path).map_err(report_invalid)?;

        // The new text takes the place of the file system's existing file, if it has one.
        let path = config_files::file_of(&main_path, name);
        let file_name = path.display().to_string();
        let existing = files.iter().position(|file| file.name == file_name).map(|index| files.remove(index));
        let text = merged_text(existing, name, draft)
            .with_context(|| format!("cannot write {file_name}"))
            .map_err(Outcome::failed)?;

        // An invalid file in `ha.d` would make every later reload fail.
        files.push(File { name: file_name, text: text.clone() });
        let loaded = config::load_with(&String::from_utf8_lossy(&main_text), &main_name, &files).map_err(
            |problems| {
                report_invalid(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
            },
        )?;
        loaded.warnings.iter().for_each(|warning| print_error(&format!("warning: {warning}")));
        Ok(Self { path, text, extends_existing_file: draft.extends })
    }

    fn write(&self) -> Result<(), Outcome> {
        self.write_atomically()
            .map_err(|error| Outcome::failed(format!("cannot write {}: {error}", self.path.display())))
    }

    /// Writes the file atomically, so that the manager never reads a partial file, even after a crash.
    fn write_atomically(&self) -> io::Result<()> {
        // If the old file is a symbolic link, its target is replaced.
        let path = if self.extends_existing_file { self.path.canonicalize()? } else { self.path.clone() };
        std::fs::create_dir_all(path.parent().unwrap_or(&path))?;

        let pending = PendingFile::with_content(&path, self.text.as_bytes(), 0o666)?;
        if self.extends_existing_file {
            pending.file().set_permissions(path.metadata()?.permissions())?;
            pending.replace()?;
        } else {
            pending.create_new()?;
        }
        Ok(())
    }
}

/// Returns the new content of the configuration file that defines the file system `name`. `old` is the
/// existing file, if there is one. Its text is never discarded.
fn merged_text(old: Option<File>, name: &str, draft: &Draft) -> Result<String> {
    match (old, draft.extends) {
        (None, false) => Ok(draft.text.clone()),
        (Some(old), true) => append(&old.text, &draft.text)
            .map_err(|error| format!("{error}; add the entries manually").into()),
        (None, true) => {
            Err(format!("the file does not exist; add the entries manually to the file that defines {name}")
                .into())
        }
        (Some(_), false) => Err("the file already exists".into()),
    }
}

fn report_invalid(problem: impl Display) -> Outcome {
    print_error(&format!("{problem}\nthe draft was not written"));
    Outcome::BadConfiguration
}
