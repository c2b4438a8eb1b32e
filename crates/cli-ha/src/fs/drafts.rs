//! `ctool fs discover` and `ctool fs import`: fetch a drafted file system from the manager and write it to
//! `ha.d`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_cli_common::text::{hosts, one_line};
use coordinatool_ha_io::config_files;
use coordinatool_ha_model::config;
use coordinatool_ha_model::config::File;
use coordinatool_ha_model::file_system::draft::{Draft, PoolLayout, append};
use coordinatool_ha_model::file_system::names::check_fsname;
use coordinatool_ha_model::jobs::task::QUERY_TIME;
use coordinatool_http_client::address::segment;
use hyper::Method;
use serde_json::json;

use super::super::Outcome;
use super::super::act::{Order, carry_out, is_invalid_configuration};
use super::super::confirmation::Difference;
use super::super::discover::DiscoverOptions;
use super::super::options::Asking;
use crate::{confirmation, discover, validate};

/// Options of `ctool fs discover`: those of `halo discover`, plus `--devices` and its options.
#[derive(Debug, Args)]
#[command(mut_arg("hosts", |hosts| hosts.required_unless_present("devices")))]
pub struct Discover {
    #[command(flatten)]
    pub over_ssh: DiscoverOptions,
    /// Instead of using ssh, draft the file system NAME (or more OSTs for it) on the free devices that the
    /// manager finds
    #[arg(long, value_name = "NAME", value_parser = fsname, conflicts_with_all = ["ldev", "mountpoints", "ssh_command", "timeout"])]
    pub devices: Option<String>,
    /// Main configuration file, next to which ha.d is located [default: as for `ctool ha validate`]
    #[arg(long, value_name = "FILE", requires = "devices")]
    pub config: Option<PathBuf>,
    /// Print the draft without writing it
    #[arg(long, requires = "devices")]
    pub print: bool,
    /// Add the new OSTs to the file of an existing file system
    #[arg(long, requires = "devices", conflicts_with = "print")]
    pub append: bool,
}

/// Options of `ctool fs discover` that its older form `ha discover` lacks.
#[derive(Debug, Args)]
pub struct BackendOptions {
    /// Put each target into a new ZFS pool. LAYOUT is the vdev of each OST and its number of disks, such as
    /// raidz2:10, mirror:2 or stripe:1
    #[arg(long, value_name = "LAYOUT", requires = "devices")]
    pub zfs: Option<PoolLayout>,
}

/// Options of `ctool fs import`.
#[derive(Debug, Args)]
pub struct ImportOptions {
    /// Name of the file system
    #[arg(value_parser = fsname)]
    pub name: String,
    /// Main configuration file, next to which ha.d is located [default: as for `ctool ha validate`]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub asking: Asking,
}

fn fsname(text: &str) -> Result<String, &'static str> {
    check_fsname(text).map(|()| text.to_owned())
}

/// Runs `fs discover`: through the manager with `--devices`, and otherwise over ssh.
pub async fn discover(api: &Api, options: &Discover, zfs: Option<&PoolLayout>) -> Outcome {
    match &options.devices {
        Some(name) => devices(api, name, options, zfs).await.unwrap_or_else(|outcome| outcome),
        None => discover::run(&options.over_ssh, false).await,
    }
}

async fn devices(
    api: &Api,
    name: &str,
    options: &Discover,
    zfs: Option<&PoolLayout>,
) -> Result<Outcome, Outcome> {
    let hosts = hosts(&options.over_ssh.hosts).map_err(|error| Outcome::usage(&error))?;
    let source = match zfs {
        Some(layout) => format!("zfs_devices&layout={}", segment(&layout.to_string())),
        None => "devices".to_owned(),
    };
    let draft = fetch(api, name, &format!("{source}&hosts={}", segment(&hosts.join(",")))).await?;
    print(&draft.text);
    if options.print {
        return Ok(Outcome::Done);
    }
    if draft.extends && !options.append {
        print_error(&format!(
            "file system {name} already exists, so the draft was not written; pass --append to add \
             these OSTs to its file"
        ));
        return Ok(Outcome::Done);
    }
    let file = PlannedFile::new(options.config.as_deref(), name, &draft)?;
    file.write()?;
    let verb = if draft.extends { "extend" } else { "create" };
    print_error(&format!("wrote {}; review it, then run: ctool fs {verb} {name}", file.path.display()));
    Ok(Outcome::Done)
}

/// Runs `fs import`: shows the draft, prompts, writes it and reloads the manager.
pub(super) async fn import(api: &Api, options: ImportOptions) -> Result<Outcome, Outcome> {
    let ImportOptions { name, config, asking: Asking { acting, yes } } = options;
    let draft = fetch(api, &name, "mounted").await?;
    match (acting.json, acting.dry_run) {
        (true, true) => say(&json!(draft).to_string()),
        (true, false) => {}
        (false, _) => print(&draft.text),
    }
    if acting.dry_run {
        return Ok(Outcome::Done);
    }
    let file = PlannedFile::new(config.as_deref(), &name, &draft)?;
    let reload = Order::at("reload", "configuration");
    let changes = async || {
        let answer = reload.clone().with("dry_run", true).post::<Difference>(api).await;
        answer.map(|answer| answer.difference).map_err(refused)
    };
    let earlier_changes = changes().await?;
    for line in &earlier_changes {
        print_error(&format!("the reload will also apply this pending change: {}", one_line(line)));
    }
    if !yes {
        print_error(&format!(
            "the draft will be written to {}, and the manager will reload its configuration",
            file.path.display()
        ));
        if !confirmation::prompt() {
            return Err(Outcome::Usage);
        }
    }
    file.write()?;
    // If the manager reads the new file, a reload now has an additional change that names the file system.
    if !changes().await?.iter().any(|line| line.contains(&name) && !earlier_changes.contains(line)) {
        let path = file.path.display();
        return Err(Outcome::failed(format!(
            "wrote {path}, but the manager does not read that directory; copy the file to the \
                 manager's ha.d and run `ctool ha reload`"
        )));
    }
    Ok(carry_out(api, &[reload], &acting).await)
}

async fn fetch(api: &Api, name: &str, from: &str) -> Result<Draft, Outcome> {
    let path = format!("/api/v1/ha/file-systems/{name}/draft?from={from}");
    let draft: Draft = api.request(Method::GET, &path, None, QUERY_TIME).await.map_err(refused)?;
    draft.warnings.iter().for_each(|warning| print_error(&format!("warning: {}", one_line(warning))));
    Ok(draft)
}

fn refused(failure: Failure) -> Outcome {
    match &failure.error {
        ApiError::Refused { errors, .. } => errors.iter().for_each(|line| print_error(&one_line(line))),
        other => print_error(&other.to_string()),
    }
    if is_invalid_configuration(&failure) { Outcome::BadConfiguration } else { Outcome::Failed }
}

/// The new content of a file in `ha.d`. The configuration has been verified to load with it.
struct PlannedFile {
    path: PathBuf,
    text: String,
    replaces: bool,
}

impl PlannedFile {
    fn new(config: Option<&Path>, name: &str, draft: &Draft) -> Result<Self, Outcome> {
        let invalid = |problem: String| {
            print_error(&format!("{problem}\nthe draft was not written"));
            Outcome::BadConfiguration
        };
        let config = config.map(Path::to_owned).or_else(validate::usual_file);
        let config = config.ok_or_else(|| {
            invalid("no HA configuration found on this host; pass its path with --config".to_owned())
        })?;
        let main = validate::content(&config)
            .map_err(|error| invalid(format!("cannot read {}: {error}", config.display())))?;
        let mut files = config_files::further(&config).map_err(|problem| invalid(problem.to_string()))?;
        let path = config_files::file_of(&config, name);
        let shown = path.display().to_string();
        let old = files.iter().position(|file| file.name == shown).map(|at| files.remove(at));
        let text = match (old, draft.extends) {
            (None, false) => Ok(draft.text.clone()),
            (Some(old), true) => {
                append(&old.text, &draft.text).map_err(|why| format!("{why}; add the entries manually"))
            }
            (None, true) => Err(format!(
                "the file does not exist; add the entries manually to the file that defines {name}"
            )),
            (Some(_), false) => Err("the file already exists".to_owned()),
        };
        let text = text.map_err(|why| Outcome::failed(format!("cannot write {shown}: {why}")))?;
        files.push(File { name: shown, text: text.clone() });
        config::load_with(&String::from_utf8_lossy(&main), &config.display().to_string(), &files).map_err(
            |problems| invalid(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")),
        )?;
        Ok(Self { path, text, replaces: draft.extends })
    }

    fn write(&self) -> Result<(), Outcome> {
        self.write_atomically()
            .map_err(|error| Outcome::failed(format!("cannot write {}: {error}", self.path.display())))
    }

    /// Writes the file atomically, so that the manager never reads a partial file, even after a crash.
    fn write_atomically(&self) -> io::Result<()> {
        let path = if self.replaces { self.path.canonicalize()? } else { self.path.clone() };
        std::fs::create_dir_all(path.parent().unwrap_or(&path))?;
        let temporary = path.with_extension(format!("new-{}", std::process::id()));
        let mut file = std::fs::File::create_new(&temporary)?;
        let written = file.write_all(self.text.as_bytes()).and_then(|()| file.sync_all()).and_then(|()| {
            if self.replaces {
                file.set_permissions(path.metadata()?.permissions())?;
                std::fs::rename(&temporary, &path)
            } else {
                // Unlike a rename, this fails if the name is taken.
                std::fs::hard_link(&temporary, &path)
            }
        });
        written.and(coordinatool_system::files::remove_if_there(&temporary))
    }
}
