//! `ctool file explain` and `ctool file cancel` for an ordinary user.

use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::table::{columns, page};
use coordinatool_cli_common::text::shown;
use coordinatool_hsm_api::{Cookie, FidText, FileReport};
use coordinatool_user_access::hsm::{FileCommand, FileResult, FileVerb, MAX_FILES};
use coordinatool_user_access::protocol::{FrameType, MAX_FRAME_BYTES, Service};
use serde::de::{DeserializeOwned, IgnoredAny};

use super::{HOW_TO_ENABLE, MountedService, Services, cannot_use, is_root};
use crate::hsm::which_daemon::api_for_paths;
use crate::options::common::DaemonOptions;
use crate::options::files::ExplainFileOptions;
use crate::outcome::{CommandError, CommandResult, Outcome, print_json, runtime};
use crate::output::tables;

/// Limits the paths in one request, which must fit in one frame. Each byte of a path takes up to four bytes
/// when it is encoded.
const MAX_PATH_BYTES_PER_REQUEST: usize = MAX_FRAME_BYTES / 5;

/// Returns the services through which an ordinary user reaches the daemons. Returns `None` if the command
/// should use a daemon's API instead: for root, if an option selects a daemon, or if the API accepts this
/// user.
pub(crate) fn services(daemon: &DaemonOptions, files: &[PathBuf]) -> Result<Option<Services>, CommandError> {
    let DaemonOptions { place, remote } = daemon;
    if is_root() || place.socket.is_some() || place.fs.is_some() || remote.server.is_some() {
        return Ok(None);
    }

    let api = api_for_paths(daemon, files);
    let Some(services) = Services::load(Service::Hsm, place)? else {
        return match api {
            Err(CommandError::Failed(cause)) => {
                Err(CommandError::Failed(format!("{cause}; {HOW_TO_ENABLE}")))
            }
            _ => Ok(None),
        };
    };

    // The members of `api_group` and `api_read_group` have more rights on the daemon's API, so use the API if
    // it accepts this user.
    if let Ok(api) = api {
        let api = api.with_takeover_timeout(Duration::ZERO);
        if runtime()?.block_on(api.get::<IgnoredAny>("/api/v1/hsm/status")).is_ok() {
            return Ok(None);
        }
    }
    Ok(Some(services))
}

/// The exit code is 1 if a file cannot be explained, and otherwise 3 if no file has a request.
pub(crate) fn explain(services: &Services, options: &ExplainFileOptions) -> CommandResult {
    if let Some(fid) = options.files.iter().find_map(|name| name.to_str()?.parse::<FidText>().ok()) {
        return Err(CommandError::Usage(format!("only administrators can use FIDs; give the path of {fid}")));
    }
    let cookie: Option<Cookie> =
        options.cookie.as_deref().map(str::parse).transpose().map_err(CommandError::Usage)?;

    let results = run::<FileReport>(services, FileVerb::Explain, &options.files)?;
    let mut has_failed = false;
    let mut reports = Vec::new();
    for (name, result) in options.files.iter().zip(results) {
        match result {
            Ok(mut report) => {
                report.requests.retain(|active| cookie.is_none_or(|cookie| cookie == active.request.cookie));
                if !options.plain.json {
                    print(&page(&tables::report(&report, &name.to_string_lossy()), columns()));
                }
                reports.push(report);
            }
            Err(cause) => {
                print_error(&format!("{}: {cause}", shown(name)));
                has_failed = true;
            }
        }
    }

    if options.plain.json {
        print_json(&reports)?;
    }
    Ok(if has_failed {
        Outcome::Failed
    } else if reports.iter().any(|report| !report.requests.is_empty() || report.at_mdt.is_some()) {
        Outcome::Done
    } else {
        Outcome::Nothing
    })
}

/// Returns one result per path. Each error text is meant to be printed directly after its path.
pub(crate) fn run<T: DeserializeOwned>(
    services: &Services,
    verb: FileVerb,
    paths: &[PathBuf],
) -> Result<Vec<Result<T, String>>, CommandError> {
    let mut results = Vec::new();
    let mut batch: Option<Batch<'_>> = None;
    for path in paths {
        // If a path cannot be located, send the current batch before adding the error. This keeps the results
        // in the order of the paths.
        let located = locate(services, path);
        if let Some(full) =
            batch.take_if(|batch| !located.as_ref().is_ok_and(|file| batch.has_room_for(file)))
        {
            results.extend(full.send(verb)?);
        }
        match located {
            Ok((service, relative)) => {
                batch.get_or_insert(Batch { service, paths: Vec::new() }).paths.push(relative)
            }
            Err(cause) => results.push(Err(cause)),
        }
    }

    if let Some(last) = batch {
        results.extend(last.send(verb)?);
    }
    Ok(results)
}

fn locate<'a>(services: &'a Services, path: &Path) -> Result<(&'a MountedService, Vec<u8>), String> {
    let resolved = path.canonicalize().map_err(|error| coordinatool_lustre::file::text(&error))?;
    services.of_path(&resolved).ok_or_else(|| services.not_served())
}

/// The files of one request.
struct Batch<'a> {
    service: &'a MountedService,
    paths: Vec<Vec<u8>>,
}

impl Batch<'_> {
    fn has_room_for(&self, (service, path): &(&MountedService, Vec<u8>)) -> bool {
        let bytes: usize = self.paths.iter().chain([path]).map(Vec::len).sum();
        self.service == *service && self.paths.len() < MAX_FILES && bytes <= MAX_PATH_BYTES_PER_REQUEST
    }

    fn send<T: DeserializeOwned>(self, verb: FileVerb) -> Result<Vec<Result<T, String>>, CommandError> {
        let command = FileCommand { verb, paths: self.paths };
        let mut output = Vec::new();
        let mut collect = |frame_type, bytes: &[u8]| {
            if frame_type == FrameType::Output {
                output.extend_from_slice(bytes);
            }
        };
        let result = runtime()?.block_on(self.service.address.run(&command, &mut collect));
        result.map_err(|error| cannot_use(Service::Hsm, &error))?;

        match serde_json::from_slice::<Vec<FileResult<T>>>(&output) {
            Ok(results) if results.len() == command.paths.len() => {
                Ok(results.into_iter().map(|result| result.map_err(|error| error.to_string())).collect())
            }
            _ => Err(CommandError::Failed("the HSM daemon has sent an invalid response".to_owned())),
        }
    }
}
