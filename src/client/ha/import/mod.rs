//! `import`: makes a configuration of the files in which other programs describe the same servers, and says what it could not
//! carry over.

mod halo;
pub mod openmosix;
mod pacemaker;
mod secrets;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;

use self::secrets::Secrets;
use super::discover::{layout, parse};
use super::draft::{self, Draft};
use super::{Outcome, complain, print, validate};
use crate::ha::config;
use crate::system::files::read_up_to;

/// `import`.
#[derive(Debug, Args)]
pub struct ImportOptions {
    /// ldev.conf, HALO's configuration of any age, `cibadmin -Q`, `pcs config`, cltab with hactl; - reads standard input
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Write the passwords of fence devices into files of this directory
    #[arg(long, value_name = "DIR")]
    pub secrets: Option<PathBuf>,
    /// Where targets are mounted whose mount point no file tells
    #[arg(long, value_name = "DIR", default_value = "/mnt/lustre/local")]
    pub mountpoints: String,
    /// Hosts that no file names, as those of a cltab: n[1-16]
    #[arg(long, value_name = "HOST")]
    pub hosts: Vec<String>,
}

/// What a file became, and what did not.
#[derive(Debug, Default)]
struct Imported {
    draft: Draft,
    /// What holds differently here, or is to be done by hand.
    notes: Vec<String>,
    /// What is missing in the result: a target, another resource, a fence device.
    lost: Vec<String>,
}

/// Reads the files and prints the configuration. Fails if something is missing in it.
pub fn run(options: &ImportOptions) -> Outcome {
    let mut all = Draft::default();
    let mut secrets = Secrets::new(options.secrets.as_deref());
    let (mut notes, mut outcome) = (Vec::new(), Outcome::Done);
    let Ok(hosts) = super::text::hosts(&options.hosts).map_err(|error| complain(&error)) else {
        return Outcome::Usage;
    };
    let mut files: Vec<_> =
        options.files.iter().map(|path| (path.display().to_string(), content(path))).collect();
    let mut levels = None;
    if files.iter().any(|(_, text)| text.as_deref().is_ok_and(openmosix::is_cltab)) {
        files.retain(|(_, text)| {
            text.as_deref().ok().and_then(openmosix::hactl).map(|found| levels = Some(found)).is_none()
        });
    }
    for (shown, text) in files {
        let read = text.and_then(|text| match &levels {
            _ if !openmosix::is_cltab(&text) => read(&text, &shown, options, &mut secrets),
            Some(levels) => Ok(openmosix::import(&text, levels)),
            None => Err(vec![format!("{shown}: name its hactl as well, in which each line is GROUP LEVEL")]),
        });
        let mut imported = match read {
            Ok(imported) => imported,
            Err(errors) => {
                errors.iter().for_each(|error| complain(error));
                return Outcome::Failed;
            }
        };
        imported.notes.extend(join(&mut all, imported.draft));
        let lost = imported.lost.into_iter().map(|lost| format!("left out: {lost}")).collect::<Vec<_>>();
        if !lost.is_empty() {
            outcome = Outcome::Failed;
        }
        notes.extend(lost.into_iter().chain(imported.notes).map(|note| format!("{shown}: {note}")));
    }
    join(
        &mut all,
        Draft { hosts: hosts.iter().map(|name| draft::Host::named(name)).collect(), ..Draft::default() },
    );
    if all.hosts.is_empty() && !all.processes.is_empty() {
        all.hosts.push(draft::Host::named(&crate::system::hostname()));
        notes.push(
            "a cltab names no hosts, so this one stands for them: add the others, or give --hosts".to_owned(),
        );
    }
    match secrets.write() {
        Ok(more) => notes.extend(more),
        Err(error) => return Outcome::failed(error),
    }
    notes.iter().for_each(|note| complain(note));
    all.notes.push("Written by `import`. Read it all, then check it with `validate`.".to_owned());
    all.notes.extend(notes);
    let text = draft::render(&all);
    print(&text);
    // What is wrong would be found by `validate` as well, but nobody should have to look for it.
    let problems = config::load(&text, "the result").err().unwrap_or_default();
    problems.iter().for_each(|problem| complain(&problem.to_string()));
    if problems.is_empty() { outcome } else { Outcome::Failed }
}

fn content(path: &Path) -> Result<String, Vec<String>> {
    let wrong = |error: String| vec![format!("{}: {error}", path.display())];
    let bytes = if path == Path::new("-") {
        read_up_to(std::io::stdin(), validate::MAX_FILE).map_err(|error| error.to_string())
    } else {
        validate::content(path)
    };
    let text = String::from_utf8(bytes.map_err(wrong)?).map_err(|error| wrong(error.to_string()))?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// Reads a file of a kind that its text tells.
fn read(
    text: &str,
    file: &str,
    options: &ImportOptions,
    secrets: &mut Secrets,
) -> Result<Imported, Vec<String>> {
    let wrong = |error: String| vec![format!("{file}: {error}")];
    let begins = |begin: &str| text.lines().any(|line| line.starts_with(begin));
    if text.trim_start().starts_with('<') {
        return Ok(pacemaker::import(&pacemaker::cib(text).map_err(wrong)?, secrets));
    }
    if begins("Pacemaker Nodes:") || begins("Stonith Devices:") || begins("Resources:") {
        return Ok(pacemaker::import(&pacemaker::pcs(text), secrets));
    }
    if begins("primitive ") {
        let message = "this is the language of crm; `cibadmin -Q` prints what can be read here";
        return Err(wrong(message.to_owned()));
    }
    let ldev = parse::ldev_conf(text, file);
    if !ldev.lines.is_empty() {
        let (groups, notes) = layout::groups(&[], &ldev.lines, options.mountpoints.trim_end_matches('/'));
        let lost = if ldev.incomplete { ldev.warnings.clone() } else { Vec::new() };
        let notes = if ldev.incomplete { notes } else { ldev.warnings.into_iter().chain(notes).collect() };
        return Ok(Imported { draft: Draft { groups, ..Draft::default() }, notes, lost });
    }
    let loaded = config::load(text, file);
    let loaded = loaded.map_err(|problems| problems.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    Ok(halo::import(&loaded.config, secrets))
}

/// Adds what a further file says. What is there already stays as it is; a host gets the fence devices that it had not.
fn join(all: &mut Draft, more: Draft) -> Vec<String> {
    let mut notes = Vec::new();
    all.cluster.extend(more.cluster);
    all.processes.extend(more.processes);
    all.cluster.dedup_by(|one, other| one.0 == other.0);
    for host in more.hosts {
        match all.hosts.iter_mut().find(|known| known.name == host.name) {
            Some(known) if known.fencing.is_empty() => *known = host,
            Some(_) => {}
            None => all.hosts.push(host),
        }
    }
    // Each pair of servers may have been a cluster of its own, with the same clones.
    for clone in more.clones {
        match all.clones.iter_mut().find(|known| known.resources == clone.resources) {
            Some(known) => known.hosts.extend(clone.hosts),
            None => all.clones.push(clone),
        }
    }
    let device = |resource: &draft::Resource| {
        let device = resource.parameters.iter().find(|(name, _)| ["target", "pool"].contains(&name.as_str()));
        device.map(|(_, value)| value.clone())
    };
    let resources = || all.groups.iter().flat_map(|group| &group.resources);
    let known: BTreeSet<String> =
        resources().map(|resource| resource.name.clone()).chain(resources().filter_map(device)).collect();
    for group in more.groups {
        let is_known = |resource: &&draft::Resource| {
            known.contains(&resource.name) || device(resource).is_some_and(|device| known.contains(&device))
        };
        match group.resources.iter().find(is_known) {
            Some(resource) => {
                notes.push(format!(
                    "{} is in a file before this one: group {} is as that has it",
                    resource.name, group.root
                ));
            }
            None => all.groups.push(group),
        }
    }
    notes
}
