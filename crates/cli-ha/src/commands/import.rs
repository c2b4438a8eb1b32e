//! `ctool ha import`: reads the configurations of other programs and prints one HA configuration.
//!
//! A [`Draft`] is a generated configuration. In the `Report`, an error means that it lacks a resource or a
//! restriction of the input, and a warning that it differs in a less important way.

use std::io::Read;
use std::path::{Path, PathBuf};

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_ha_model::config;
use coordinatool_system::files::read_up_to;

use crate::commands::validate;
use crate::draft;
use crate::draft::Draft;
use crate::import::merge::merge;
use crate::import::report::Report;
use crate::import::secrets::Secrets;
use crate::import::{ImportError, openmosix, translate};
use crate::options::ImportOptions;
use crate::outcome::Outcome;

/// Reads the files and prints the configuration. Fails if the configuration lacks a resource or a restriction
/// of the input. Writes the secret files if `--secrets` is given. The configuration is printed even if it is
/// incomplete or invalid.
pub fn run(options: &ImportOptions) -> Outcome {
    let hosts = match coordinatool_cli_common::text::hosts(&options.hosts) {
        Ok(hosts) => hosts,
        Err(error) => return Outcome::usage(error),
    };

    // Passwords go into separate files, to which the configuration refers by their absolute paths.
    let mut secrets = match options.secrets.as_deref().map(std::path::absolute).transpose() {
        Ok(directory) => Secrets::new(directory.as_deref()),
        Err(error) => return Outcome::failed(format!("cannot resolve the directory of --secrets: {error}")),
    };
    let files = match read_files(&options.files) {
        Ok(files) => files,
        Err(error) => return Outcome::failed(error),
    };

    let mut report = Report::default();
    let mut draft = match translate_all(files, &options.mountpoints, &mut secrets, &mut report) {
        Ok(draft) => draft,
        Err(ImportError::InvalidConfiguration(problems)) => {
            problems.iter().for_each(|problem| print_error(&problem.to_string()));
            return Outcome::Failed;
        }
        Err(error) => return Outcome::failed(error),
    };
    add_hosts(&mut draft, &hosts, &mut report);
    if let Err(error) = secrets.write(&mut report) {
        return Outcome::failed(error);
    }

    // On a terminal the errors come last, where they stay visible. In the file they come first.
    report.warnings.iter().chain(&report.errors).for_each(|message| print_error(message));
    draft.notes.extend(header_comments(&report));
    let text = draft::render(&draft);
    print(&text);

    // Validate the result now, so that the exit code shows whether it is usable.
    let problems = config::load(&text, "generated configuration").err().unwrap_or_default();
    problems.iter().for_each(|problem| print_error(&problem.to_string()));
    if problems.is_empty() && report.errors.is_empty() { Outcome::Done } else { Outcome::Failed }
}

/// Adds the hosts of `--hosts`, or the local host if the draft has processes but no host to run them.
fn add_hosts(draft: &mut Draft, names: &[String], report: &mut Report) {
    let hosts = names.iter().map(|name| draft::Host::named(name)).collect();
    merge(draft, Draft { hosts, ..Draft::default() }, report);

    if draft.hosts.is_empty() && !draft.processes.is_empty() {
        draft.hosts.push(draft::Host::named(&coordinatool_system::hostname()));
        let warning = "a cltab names no hosts, so only the local host was added; add the other hosts to the \
                       result, or use --hosts";
        report.warn(warning.to_owned());
    }
}

/// Returns the comments at the top of the result.
fn header_comments(report: &Report) -> Vec<String> {
    let mut lines = vec![
        "Written by `ctool ha import`. Review this file, then check it with `ctool ha validate`.".to_owned(),
    ];
    if !report.errors.is_empty() {
        lines.push(
            "INCOMPLETE: before you use this file, fix each problem that is marked `left out` below."
                .to_owned(),
        );
    }
    lines.extend(report.errors.iter().chain(&report.warnings).cloned());
    lines
}

struct InputFile {
    name: String,
    text: String,
}

fn read_files(paths: &[PathBuf]) -> Result<Vec<InputFile>> {
    let mut files = Vec::new();
    for path in paths {
        let name = path.display().to_string();
        let text = content(path).with_context(|| format!("cannot read {name}"))?;
        files.push(InputFile { name, text });
    }
    Ok(files)
}

/// Translates and merges all files. Fails if one of them cannot be translated at all.
///
/// OpenMosix::HA has two files: a `cltab` defines groups of processes, and a `hactl` sets their run levels.
fn translate_all(
    mut files: Vec<InputFile>,
    mountpoints: &str,
    secrets: &mut Secrets,
    report: &mut Report,
) -> Result<Draft, ImportError> {
    // Any file with two words per line looks like a hactl, so a file counts as a hactl only if the input also
    // has a cltab.
    let mut hactls = Vec::new();
    if files.iter().any(|file| openmosix::is_cltab(&file.text)) {
        hactls = files.iter().filter_map(|file| openmosix::hactl(&file.text)).collect();
        files.retain(|file| openmosix::hactl(&file.text).is_none());
    }

    let mut merged = Draft::default();
    for InputFile { name: file, text } in files {
        // Each file gets a separate report, so that the file's name can be added to its messages.
        let mut file_report = Report::default();
        let draft = if openmosix::is_cltab(&text) {
            match hactls.as_slice() {
                [levels] => openmosix::import(&text, levels, &mut file_report),
                [] => return Err(ImportError::MissingHactl(file)),
                _ => return Err(ImportError::SeveralHactls(file)),
            }
        } else {
            translate(&text, &file, mountpoints, secrets, &mut file_report)?
        };
        merge(&mut merged, draft, &mut file_report);

        file_report.errors.iter().for_each(|error| report.error(format!("{file}: left out: {error}")));
        file_report.warnings.iter().for_each(|warning| report.warn(format!("{file}: {warning}")));
    }
    Ok(merged)
}

/// Reads a file, or standard input for `-`. Removes a byte order mark and normalizes line endings.
fn content(path: &Path) -> Result<String> {
    let bytes = if path == Path::new("-") {
        read_limited(std::io::stdin(), validate::MAX_FILE)?
    } else {
        validate::read_file(path)?
    };
    let text = String::from_utf8(bytes)?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// Reads `source` to its end. Fails beyond `max_bytes`, because a truncated input could lose restrictions
/// unnoticed.
fn read_limited(source: impl Read, max_bytes: u64) -> Result<Vec<u8>> {
    let bytes = read_up_to(source, max_bytes + 1)?;
    if bytes.len() as u64 > max_bytes {
        return Err(format!("the input is longer than {max_bytes} bytes").into());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_beyond_the_size_limit_is_rejected() {
        assert_eq!(read_limited("1234".as_bytes(), 4).unwrap(), b"1234");
        let error = read_limited("12345".as_bytes(), 4).unwrap_err();
        assert_eq!(error.to_string(), "the input is longer than 4 bytes");
    }
}
