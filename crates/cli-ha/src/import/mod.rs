//! `ctool ha import`: converts the configurations of other programs into one HA configuration.
//!
//! Every part of an input is translated, known to be irrelevant, or reported. If the result lacks a resource
//! or a restriction of the input, the command fails.

mod halo;
mod ldev;
mod merge;
pub mod openmosix;
mod pacemaker;
mod report;
mod secrets;

use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_ha_model::config;
use coordinatool_system::files::read_up_to;

use self::merge::merge;
use self::pacemaker::Format;
use self::report::Report;
use self::secrets::Secrets;
use super::Outcome;
use super::draft::{self, Draft};
use crate::validate;

/// `import`.
#[derive(Debug, Args)]
pub struct ImportOptions {
    /// ldev.conf, HALO's configuration of any age, `cibadmin -Q`, `pcs config`, `crm configure show`, cltab with hactl; - reads standard input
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

/// Reads the files and prints the configuration. Fails if the configuration lacks a resource or a restriction
/// of the input.
pub fn run(options: &ImportOptions) -> Outcome {
    let Ok(hosts) = coordinatool_cli_common::text::hosts(&options.hosts).map_err(|error| print_error(&error))
    else {
        return Outcome::Usage;
    };
    // The configuration needs absolute paths.
    let directory = match options.secrets.as_deref().map(std::path::absolute).transpose() {
        Ok(directory) => directory,
        Err(error) => return Outcome::failed(format!("cannot resolve the directory of --secrets: {error}")),
    };
    let mut secrets = Secrets::new(directory.as_deref());
    let mut report = Report::default();
    let mut all = match read_all(options, &mut secrets, &mut report) {
        Ok(all) => all,
        Err(errors) => {
            errors.iter().for_each(|error| print_error(error));
            return Outcome::Failed;
        }
    };
    let hosts = hosts.iter().map(|name| draft::Host::named(name)).collect();
    merge(&mut all, Draft { hosts, ..Draft::default() }, &mut report);
    if all.hosts.is_empty() && !all.processes.is_empty() {
        all.hosts.push(draft::Host::named(&coordinatool_system::hostname()));
        report.warn(
            "a cltab names no hosts, so only the local host was added; add the other hosts to the \
                 result, or use --hosts"
                .to_owned(),
        );
    }
    if let Err(error) = secrets.write(&mut report) {
        return Outcome::failed(error);
    }
    // On a terminal the errors come last, where they stay visible. In the file they come first.
    report.warnings.iter().chain(&report.errors).for_each(|message| print_error(message));
    all.notes.push(
        "Written by `ctool ha import`. Review this file, then check it with `ctool ha validate`.".to_owned(),
    );
    if !report.errors.is_empty() {
        all.notes.push("INCOMPLETE: resolve each `left out` below before you use this file.".to_owned());
    }
    all.notes.extend(report.errors.iter().chain(&report.warnings).cloned());
    let text = draft::render(&all);
    print(&text);
    // Validate the result now, so that the exit code shows whether it is usable.
    let problems = config::load(&text, "generated configuration").err().unwrap_or_default();
    problems.iter().for_each(|problem| print_error(&problem.to_string()));
    if problems.is_empty() && report.errors.is_empty() { Outcome::Done } else { Outcome::Failed }
}

/// Translates a Pacemaker configuration in any supported format, without reading or writing files. Returns the draft and the
/// errors, or `None` if the text is not such a configuration. This is the entry point for fuzzing.
#[doc(hidden)]
pub fn translate_pacemaker(text: &str) -> Option<(Draft, Vec<String>)> {
    let mut report = Report::default();
    let draft = pacemaker::import(text, Format::detect(text)?, &mut Secrets::new(None), &mut report).ok()?;
    Some((draft, report.errors))
}

/// Reads and merges all files. Fails if one of them cannot be read at all.
fn read_all(
    options: &ImportOptions,
    secrets: &mut Secrets,
    report: &mut Report,
) -> Result<Draft, Vec<String>> {
    let mut files = Vec::new();
    for path in &options.files {
        files.push((path.display().to_string(), content(path)?));
    }
    let mut hactls = Vec::new();
    if files.iter().any(|(_, text)| openmosix::is_cltab(text)) {
        files.retain(|(_, text)| openmosix::hactl(text).map(|levels| hactls.push(levels)).is_none());
    }
    let mut all = Draft::default();
    for (file, text) in files {
        let mut file_report = Report::default();
        let draft = match hactls.as_slice() {
            _ if !openmosix::is_cltab(&text) => read(&text, &file, options, secrets, &mut file_report)?,
            [levels] => openmosix::import(&text, levels, &mut file_report),
            [] => {
                return Err(vec![format!(
                    "cannot import {file}: a cltab needs its hactl file (lines of GROUP LEVEL); \
                         pass that file as well"
                )]);
            }
            _ => {
                return Err(vec![format!(
                    "cannot import {file}: only one OpenMosix::HA hactl file can be imported, and an \
                         empty file counts as one"
                )]);
            }
        };
        merge(&mut all, draft, &mut file_report);
        file_report.errors.iter().for_each(|error| report.error(format!("{file}: left out: {error}")));
        file_report.warnings.iter().for_each(|warning| report.warn(format!("{file}: {warning}")));
    }
    Ok(all)
}

/// Reads a file, or standard input for `-`. Removes a byte order mark and normalizes line endings.
fn content(path: &Path) -> Result<String, Vec<String>> {
    let read_error = |error: String| vec![format!("cannot read {}: {error}", path.display())];
    let bytes = if path == Path::new("-") {
        read_limited(std::io::stdin(), validate::MAX_FILE)
    } else {
        validate::content(path)
    };
    let text =
        String::from_utf8(bytes.map_err(read_error)?).map_err(|error| read_error(error.to_string()))?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// Reads `source` to its end. Fails beyond `max_bytes`, because a truncated input could lose restrictions unnoticed.
fn read_limited(source: impl Read, max_bytes: u64) -> Result<Vec<u8>, String> {
    let bytes = read_up_to(source, max_bytes + 1).map_err(|error| error.to_string())?;
    if bytes.len() as u64 > max_bytes {
        return Err(format!("the input is longer than {max_bytes} bytes"));
    }
    Ok(bytes)
}

/// Detects the format of a file and translates it.
fn read(
    text: &str,
    file: &str,
    options: &ImportOptions,
    secrets: &mut Secrets,
    report: &mut Report,
) -> Result<Draft, Vec<String>> {
    if let Some(format) = Format::detect(text) {
        return pacemaker::import(text, format, secrets, report)
            .map_err(|error| vec![format!("cannot import {file}: {error}")]);
    }
    if let Some(draft) = ldev::import(text, &options.mountpoints, report) {
        return Ok(draft);
    }
    let loaded = config::load(text, file);
    let loaded = loaded.map_err(|problems| problems.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    Ok(halo::import(&loaded, secrets, report))
}

#[cfg(test)]
mod tests;
