//! `ha discover --devices` and `fs import`: the manager drafts, and the draft is written to `ha.d`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::{complain, print, say};
use coordinatool_cli_common::text::{hosts, one_line};
use coordinatool_ha_io::config_files;
use coordinatool_ha_model::config;
use coordinatool_ha_model::config::File;
use coordinatool_ha_model::file_system::draft::{Draft, append};
use coordinatool_ha_model::file_system::names::check_fsname;
use coordinatool_ha_model::jobs::task::QUERY_TIME;
use coordinatool_http_client::address::segment;
use hyper::Method;
use serde_json::json;

use super::super::Outcome;
use super::super::act::{Order, carry_out, is_misread};
use super::super::confirmation::Difference;
use super::super::discover::DiscoverOptions;
use super::super::options::Asking;
use crate::{confirmation, discover, validate};

/// `ha discover`: that of `halo`, or through the manager.
#[derive(Debug, Args)]
#[command(mut_arg("hosts", |hosts| hosts.required_unless_present("devices")))]
pub struct Discover {
    /// Which hosts, and how they are reached.
    #[command(flatten)]
    pub over_ssh: DiscoverOptions,
    /// Instead ask the manager for free devices, and draft this file system on them, or further OSTs of it
    #[arg(long, value_name = "NAME", value_parser = fsname, conflicts_with_all = ["ldev", "mountpoints", "ssh_command", "timeout"])]
    pub devices: Option<String>,
    /// The configuration that has ha.d beside it [default: as of `validate`]
    #[arg(long, value_name = "FILE", requires = "devices")]
    pub config: Option<PathBuf>,
    /// Only print the draft
    #[arg(long, requires = "devices")]
    pub print: bool,
    /// Add further OSTs to the file of a file system that is there
    #[arg(long, requires = "devices", conflicts_with = "print")]
    pub append: bool,
}

/// `fs import`.
#[derive(Debug, Args)]
pub struct ImportOptions {
    /// The file system
    #[arg(value_parser = fsname)]
    pub name: String,
    /// The configuration that has ha.d beside it [default: as of `ha validate`]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// How it is done.
    #[command(flatten)]
    pub asking: Asking,
}

fn fsname(text: &str) -> Result<String, &'static str> {
    check_fsname(text).map(|()| text.to_owned())
}

/// Either way.
pub async fn discover(api: &Api, options: &Discover) -> Outcome {
    match &options.devices {
        Some(name) => devices(api, name, options).await.unwrap_or_else(|outcome| outcome),
        None => discover::run(&options.over_ssh, false).await,
    }
}

async fn devices(api: &Api, name: &str, options: &Discover) -> Result<Outcome, Outcome> {
    let hosts = hosts(&options.over_ssh.hosts).map_err(|error| Outcome::usage(&error))?;
    let draft = fetch(api, name, &format!("devices&hosts={}", segment(&hosts.join(",")))).await?;
    print(&draft.text);
    if options.print {
        return Ok(Outcome::Done);
    }
    if draft.extends && !options.append {
        complain(&format!("{name} is there already, so nothing was written; --append adds this to its file"));
        return Ok(Outcome::Done);
    }
    let file = Planned::new(options.config.as_deref(), name, &draft)?;
    file.write()?;
    let verb = if draft.extends { "extend" } else { "create" };
    complain(&format!("wrote {}; read it, then: coordinatool-client fs {verb} {name}", file.path.display()));
    Ok(Outcome::Done)
}

/// Shows the draft, asks, writes it and has the manager reload.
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
    let file = Planned::new(config.as_deref(), &name, &draft)?;
    let reload = Order::at("reload", "configuration");
    let changes = async || {
        let answer = reload.clone().with("dry_run", true).post::<Difference>(api).await;
        answer.map(|answer| answer.difference).map_err(refused)
    };
    for line in changes().await? {
        complain(&format!("the reload also changes: {}", one_line(&line)));
    }
    if !yes {
        complain(&format!("this is written to {}, and the manager reloads", file.path.display()));
        if !confirmation::agrees() {
            return Err(Outcome::Usage);
        }
    }
    file.write()?;
    if !changes().await?.iter().any(|line| line.starts_with(&format!("+ file system {name} "))) {
        let path = file.path.display();
        return Err(Outcome::failed(format!(
            "{path} is written, but the manager does not read it: bring it to its ha.d, and reload"
        )));
    }
    Ok(carry_out(api, &[reload], &acting).await)
}

async fn fetch(api: &Api, name: &str, from: &str) -> Result<Draft, Outcome> {
    let path = format!("/api/v1/ha/file-systems/{name}/draft?from={from}");
    let draft: Draft = api.request(Method::GET, &path, None, QUERY_TIME).await.map_err(refused)?;
    draft.warnings.iter().for_each(|warning| complain(&format!("warning: {}", one_line(warning))));
    Ok(draft)
}

fn refused(failure: Failure) -> Outcome {
    match &failure.error {
        ApiError::Refused { errors, .. } => errors.iter().for_each(|line| complain(&one_line(line))),
        other => complain(&other.to_string()),
    }
    if is_misread(&failure) { Outcome::BadConfiguration } else { Outcome::Failed }
}

/// A file of `ha.d` as it will be. The configuration loads with it.
struct Planned {
    path: PathBuf,
    text: String,
    replaces: bool,
}

impl Planned {
    fn new(config: Option<&Path>, name: &str, draft: &Draft) -> Result<Self, Outcome> {
        let wrong = |problem: String| {
            complain(&format!("{problem}\nnothing was written"));
            Outcome::BadConfiguration
        };
        let config = config.map(Path::to_owned).or_else(validate::usual_file);
        let config = config
            .ok_or_else(|| wrong("there is no configuration on this host; --config names it".to_owned()))?;
        let main =
            validate::content(&config).map_err(|error| wrong(format!("{}: {error}", config.display())))?;
        let mut files = config_files::further(&config).map_err(|problem| wrong(problem.to_string()))?;
        let path = config_files::file_of(&config, name);
        let shown = path.display().to_string();
        let old = files.iter().position(|file| file.name == shown).map(|at| files.remove(at));
        let text = match (old, draft.extends) {
            (None, false) => Ok(draft.text.clone()),
            (Some(old), true) => {
                append(&old.text, &draft.text).map_err(|why| format!("{why}: add the entries by hand"))
            }
            (None, true) => {
                Err(format!("there is no such file: add the entries by hand where {name} is written"))
            }
            (Some(_), false) => Err("it is there already".to_owned()),
        };
        let text = text.map_err(|why| Outcome::failed(format!("{shown}: {why}")))?;
        files.push(File { name: shown, text: text.clone() });
        config::load_with(&String::from_utf8_lossy(&main), &config.display().to_string(), &files).map_err(
            |problems| wrong(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")),
        )?;
        Ok(Self { path, text, replaces: draft.extends })
    }

    fn write(&self) -> Result<(), Outcome> {
        self.write_whole().map_err(|error| Outcome::failed(format!("{}: {error}", self.path.display())))
    }

    /// A manager that reads meanwhile, or after a crash, finds all of it or nothing.
    fn write_whole(&self) -> io::Result<()> {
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
