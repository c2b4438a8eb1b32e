//! The `lctl` commands that read, set and list the MDTs' parameters.

use std::io;

use clap::Parser;

use super::{Call, Command, Outcome, Session, reason, strerror};
use crate::client::Client;
use crate::mdt::{ParamFile, param_matches};

pub(super) const COMMANDS: &[Command] = &[
    Command { name: "get_param", usage: "get_param [-n | -N] PARAM...", run: get },
    Command { name: "set_param", usage: "set_param [-n] [-P] PARAM=VALUE...", run: set },
    Command { name: "list_param", usage: "list_param [-F] PARAM...", run: list },
];

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, infer_long_args = true, args_override_self = true)]
struct GetOptions {
    #[arg(short = 'n', long)]
    no_name: bool,
    #[arg(short = 'N', long, alias = "name-only")]
    only_name: bool,
    params: Vec<String>,
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, infer_long_args = true, args_override_self = true)]
struct SetOptions {
    #[arg(short = 'n', long)]
    noname: bool,
    #[arg(short = 'P', long, alias = "perm")]
    permanent: bool,
    params: Vec<String>,
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, infer_long_args = true, args_override_self = true)]
struct ListOptions {
    #[arg(short = 'F', long)]
    classify: bool,
    params: Vec<String>,
}

/// A client of the embedded Lustre and the list of its parameters.
struct Params {
    client: Client,
    files: Vec<ParamFile>,
}

impl Params {
    /// Fetches the parameter list. On failure, prints an error and returns `None`.
    fn find(io: &mut Session<'_>) -> io::Result<Option<Self>> {
        let Some(root) = &io.root else {
            writeln!(
                io.err,
                "lctl: cannot find an embedded Lustre; change to a directory in one, or set \
                 LUSTRE_SIM_ROOT"
            )?;
            return Ok(None);
        };
        let found = Client::of(root).and_then(|client| {
            let files = client.param_files()?;
            Ok(Params { client, files })
        });
        match found {
            Ok(params) => Ok(Some(params)),
            Err(error) => writeln!(io.err, "lctl: {error}").map(|()| None),
        }
    }

    /// Returns the parameters that match `pattern`. If nothing matches, prints an error for `operation` and
    /// returns the exit code.
    fn matching(
        &self,
        operation: &str,
        pattern: &str,
        io: &mut Session<'_>,
    ) -> io::Result<Result<Vec<&ParamFile>, u8>> {
        let pattern = pattern.replace('/', ".");
        let found: Vec<_> = self.files.iter().filter(|file| param_matches(&pattern, &file.name())).collect();
        if !found.is_empty() || self.files.iter().any(|file| directory(&pattern, &file.name()).is_some()) {
            return Ok(Ok(found));
        }
        let shown = pattern.replace('.', "/");
        let text = strerror(libc::ENOENT);
        writeln!(io.err, "error: {operation}: param_path '{shown}': {text}")?;
        if !pattern.starts_with("mdt.") {
            writeln!(
                io.err,
                "lctl: the embedded Lustre has only mdt.*.hsm.*, mdt.*.hsm_control and mdd.*.changelog_*"
            )?;
        }
        Ok(Err(libc::ENOENT as u8))
    }
}

/// Returns the leading components of `name` if `pattern` has fewer components and matches them.
fn directory<'a>(pattern: &str, name: &'a str) -> Option<&'a str> {
    let depth = pattern.split('.').count();
    let end = name.match_indices('.').nth(depth - 1)?.0;
    param_matches(pattern, &name[..end]).then_some(&name[..end])
}

fn get(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let options = call.options::<GetOptions>("lctl", io)?;
    let Some(options) = options.filter(|options| !options.params.is_empty()) else {
        return Ok(Outcome::Usage);
    };
    let Some(params) = Params::find(io)? else { return Ok(Outcome::Code(libc::ENOENT as u8)) };
    let mut code = 0;
    for pattern in &options.params {
        let files = match params.matching("get_param", pattern, io)? {
            Ok(files) => files,
            Err(errno) => {
                code = if code == 0 { errno } else { code };
                continue;
            }
        };
        for name in files.iter().map(|file| file.name()) {
            if options.only_name {
                writeln!(io.out, "{name}")?;
                continue;
            }
            match params.client.get_param(&name) {
                Ok(text) if options.no_name => write!(io.out, "{}", value(&name, &text))?,
                Ok(text) => write!(io.out, "{text}")?,
                Err(error) => {
                    let (errno, text) = reason(&error);
                    writeln!(io.err, "error: read_param: '{name}': {text}")?;
                    code = if code == 0 { errno } else { code };
                }
            }
        }
    }
    Ok(Outcome::Code(code))
}

/// Extracts the value from the output of [`crate::mdt::lctl_get_param`]. An empty value gives an empty
/// string.
fn value<'a>(name: &str, text: &'a str) -> &'a str {
    let value = text.strip_prefix(name).and_then(|rest| rest.strip_prefix('=')).unwrap_or(text);
    value.strip_prefix('\n').unwrap_or(value)
}

fn set(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let options = call.options::<SetOptions>("lctl", io)?;
    let Some(options) = options.filter(|options| !options.params.is_empty()) else {
        return Ok(Outcome::Usage);
    };
    let Some(params) = Params::find(io)? else { return Ok(Outcome::Code(libc::ENOENT as u8)) };
    let mut code = 0;
    let mut words = options.params.iter();
    while let Some(word) = words.next() {
        // `NAME=VALUE`, or `NAME VALUE`.
        let setting = word.split_once('=').or_else(|| Some((word.as_str(), words.next()?.as_str())));
        let Some((pattern, value)) = setting.filter(|(_, value)| !value.is_empty()) else {
            let name = word.trim_end_matches('=');
            writeln!(io.err, "error: set_param: setting {name}: {}", strerror(libc::EINVAL))?;
            return Ok(Outcome::Code(libc::EINVAL as u8));
        };
        if options.permanent {
            // Like a real MGS, store the setting without checking it and print nothing.
            let _ = params.client.set_param_permanently(pattern, value);
            continue;
        }
        let result = params.matching("set_param", pattern, io)?;
        code = *result.as_ref().err().unwrap_or(&0);
        for file in result.unwrap_or_default() {
            let name = file.name();
            match params.client.set_param(&name, value) {
                Ok(()) if options.noname => {}
                Ok(()) => writeln!(io.out, "{name}={value}")?,
                Err(error) => {
                    let (errno, text) = reason(&error);
                    let path = &file.path;
                    if file.writable {
                        writeln!(io.err, "error: set_param: setting {path}={value}: {text}")?;
                    } else {
                        writeln!(io.err, "error: set_param: opening '{path}': {text}")?;
                    }
                    code = if code == 0 { errno } else { code };
                }
            }
        }
        if code != 0 {
            let shown = pattern.replace('.', "/");
            writeln!(io.err, "error: set_param: setting '{shown}'='{value}': {}", strerror(code.into()))?;
        }
    }
    Ok(Outcome::Code(code))
}

fn list(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let options = call.options::<ListOptions>("lctl", io)?;
    let Some(options) = options.filter(|options| !options.params.is_empty()) else {
        return Ok(Outcome::Usage);
    };
    let Some(params) = Params::find(io)? else { return Ok(Outcome::Code(libc::ENOENT as u8)) };
    let mut code = 0;
    for pattern in &options.params {
        let files = match params.matching("list_param", pattern, io)? {
            Ok(files) => files,
            Err(errno) => {
                let shown = pattern.replace('.', "/");
                writeln!(io.err, "error: list_param: listing '{shown}': {}", strerror(errno.into()))?;
                code = if code == 0 { errno } else { code };
                continue;
            }
        };
        let mark = |sign| if options.classify { sign } else { "" };
        let mut directories: Vec<String> = Vec::new();
        for file in &params.files {
            let name = file.name();
            if let Some(directory) = directory(&pattern.replace('/', "."), &name)
                && !directories.iter().any(|known| known == directory)
            {
                writeln!(io.out, "{directory}{}", mark("/"))?;
                directories.push(directory.to_owned());
            }
        }
        for file in files {
            writeln!(io.out, "{}{}", file.name(), mark(if file.writable { "=" } else { "" }))?;
        }
    }
    Ok(Outcome::Code(code))
}
