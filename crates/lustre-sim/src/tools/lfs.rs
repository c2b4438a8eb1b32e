//! The `lfs` commands for HSM requests, HSM states and FIDs.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Parser;
use lustreapi_sys::{Fid, abi};

use super::{Call, Command, Outcome, Session, reason, strerror};
use crate::client::{Client, ClientError};
use crate::mdt::{Action, CurrentAction, Extent, HsmState, lfs_hsm_action, lfs_hsm_state};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "hsm_archive",
        usage: "hsm_archive [--filelist FILELIST] [--data DATA] [--archive NUM] FILE...",
        run: |call, io| request(call, io, abi::HUA_ARCHIVE),
    },
    Command {
        name: "hsm_restore",
        usage: "hsm_restore [--filelist FILELIST] [--data DATA] FILE...",
        run: |call, io| request(call, io, abi::HUA_RESTORE),
    },
    Command {
        name: "hsm_release",
        usage: "hsm_release [--filelist FILELIST] [--data DATA] FILE...",
        run: |call, io| request(call, io, abi::HUA_RELEASE),
    },
    Command {
        name: "hsm_remove",
        usage: "hsm_remove [--filelist FILELIST] [--data DATA] [--archive NUM] {FILE... | --mntpath MOUNT FID...}",
        run: |call, io| request(call, io, abi::HUA_REMOVE),
    },
    Command {
        name: "hsm_cancel",
        usage: "hsm_cancel [--filelist FILELIST] [--data DATA] FILE...",
        run: |call, io| request(call, io, abi::HUA_CANCEL),
    },
    Command { name: "hsm_state", usage: "hsm_state FILE...", run: state },
    Command { name: "hsm_action", usage: "hsm_action FILE...", run: action },
    Command {
        name: "hsm_set",
        usage: "hsm_set [--norelease] [--noarchive] [--dirty] [--exists] [--archived] [--lost] [--archive-id NUM] FILE...",
        run: |call, io| change_flags(call, io, true),
    },
    Command {
        name: "hsm_clear",
        usage: "hsm_clear [--norelease] [--noarchive] [--dirty] [--exists] [--archived] [--lost] FILE...",
        run: |call, io| change_flags(call, io, false),
    },
    Command { name: "path2fid", usage: "path2fid FILE...", run: path2fid },
    Command { name: "fid2path", usage: "fid2path {MOUNT | FSNAME} FID...", run: fid2path },
];

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, infer_long_args = true, args_override_self = true)]
struct RequestOptions {
    #[arg(short, long, allow_hyphen_values = true)]
    archive: Option<String>,
    #[arg(short = 'D', long, allow_hyphen_values = true, default_value = "")]
    data: OsString,
    #[arg(short = 'l', long)]
    filelist: Option<PathBuf>,
    #[arg(short, long)]
    mntpath: Option<PathBuf>,
    #[arg(short, long)]
    help: bool,
    files: Vec<PathBuf>,
}

/// Parses a number like C's `atoi`, returning 0 for invalid text.
fn atoi(text: &str) -> u32 {
    let digits = text.trim_start().trim_start_matches('+');
    let end = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
    digits[..end].parse().unwrap_or(0)
}

fn request(call: &Call<'_>, io: &mut Session<'_>, hua: u32) -> io::Result<Outcome> {
    let Some(options) = call.options::<RequestOptions>("lfs", io)? else { return Ok(Outcome::Usage) };
    if options.help || (options.files.is_empty() && options.filelist.is_none()) {
        return Ok(Outcome::Usage);
    }
    if options.archive.is_some() && !matches!(hua, abi::HUA_ARCHIVE | abi::HUA_REMOVE) {
        writeln!(io.err, "error: -a is supported only when archiving or removing")?;
        return Ok(Outcome::Usage);
    }
    let mut names = options.files;
    if let Some(list) = &options.filelist {
        match read_list(list) {
            Ok(more) => names.extend(more),
            Err(error) => {
                let errno = error.raw_os_error().unwrap_or(libc::EIO);
                writeln!(io.err, "Cannot read the file list {}: {}", list.display(), strerror(errno))?;
                return Ok(Outcome::Code(errno as u8));
            }
        }
    }
    let mut fids = Vec::with_capacity(names.len());
    let mut device = None;
    for name in &names {
        let found = match options.mntpath {
            Some(_) => parse_fid(name, io)?,
            None => prepare(name, &mut device, io)?,
        };
        match found {
            Ok(fid) => fids.push(fid),
            Err(end) => return Ok(end),
        }
    }
    let Some(some_file) = options.mntpath.as_ref().or(names.first()) else { return Ok(Outcome::Code(0)) };
    let archive_id = options.archive.as_deref().map_or(0, atoi);
    let sent = Client::of(some_file)
        .and_then(|client| client.request_fids(hua, archive_id, 0, &fids, &options.data.into_vec()));
    let Err(error) = sent else { return Ok(Outcome::Code(0)) };
    let (code, text) = reason(&error);
    writeln!(io.err, "Cannot send HSM request (use of {}): {text}", some_file.display())?;
    Ok(Outcome::Code(code))
}

fn read_list(path: &Path) -> io::Result<Vec<PathBuf>> {
    let lines = BufReader::new(File::open(path)?).split(b'\n');
    lines.map(|line| line.map(|line| PathBuf::from(OsString::from_vec(line)))).collect()
}

fn parse_fid(name: &Path, io: &mut Session<'_>) -> io::Result<Result<Fid, Outcome>> {
    if let Some(Ok(fid)) = name.to_str().map(str::parse) {
        return Ok(Ok(fid));
    }
    writeln!(io.err, "hsm: '{}' is not a valid FID", name.display())?;
    Ok(Err(Outcome::Code(libc::EINVAL as u8)))
}

/// Returns the FID of a request's file, which must be a regular file on the same file system as the previous
/// files.
fn prepare(name: &Path, device: &mut Option<u64>, io: &mut Session<'_>) -> io::Result<Result<Fid, Outcome>> {
    let metadata = match fs::symlink_metadata(name) {
        Ok(metadata) => metadata,
        Err(error) => {
            let errno = error.raw_os_error().unwrap_or(libc::EIO);
            writeln!(io.err, "Cannot stat {}: {}", name.display(), strerror(errno))?;
            return Ok(Err(Outcome::Code(errno as u8)));
        }
    };
    if !metadata.is_file() {
        writeln!(io.err, "error: \"{}\" is not a regular file", name.display())?;
        return Ok(Err(Outcome::Usage));
    }
    if *device.get_or_insert(metadata.dev()) != metadata.dev() {
        writeln!(io.err, "All files should be on the same filesystem: {}", name.display())?;
        return Ok(Err(Outcome::Code(libc::EINVAL as u8)));
    }
    match Client::of(name).and_then(|client| client.fid(name)) {
        Ok(fid) => Ok(Ok(fid)),
        Err(error) => {
            let (code, text) = reason(&error);
            writeln!(io.err, "Cannot read FID of {}: {text}", name.display())?;
            Ok(Err(Outcome::Code(code)))
        }
    }
}

/// Calls `f` for each file, following symlinks, and prints the text that `f` returns. The first error
/// determines the exit code. The `lfs` of Lustre 2.15 stops at the first error, and begins the error message
/// with `context_of_2_15`.
fn each(
    files: &[impl AsRef<Path>],
    io: &mut Session<'_>,
    error_context: impl Fn(&Path) -> String,
    context_of_2_15: &str,
    f: impl Fn(&Client, &Path) -> Result<Option<String>, ClientError>,
) -> io::Result<Outcome> {
    let mut code = 0;
    for typed in files.iter().map(AsRef::as_ref) {
        let file = typed.canonicalize().unwrap_or_else(|_| typed.to_path_buf());
        match Client::of(&file).and_then(|client| f(&client, &file)) {
            Ok(Some(text)) => writeln!(io.out, "{}{text}", typed.display())?,
            Ok(None) => {}
            Err(error) => {
                let (errno, text) = reason(&error);
                if io.client().and_then(|client| client.storage()).is_ok_and(|storage| storage.lfs_of_2_15) {
                    return io.exit(errno.into(), &format!("{context_of_2_15} {}: {text}", typed.display()));
                }
                writeln!(io.err, "{}: {text}", error_context(typed))?;
                code = if code == 0 { errno } else { code };
            }
        }
    }
    Ok(Outcome::Code(code))
}

fn state(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    if call.arguments.is_empty() {
        return Ok(Outcome::Usage);
    }
    let error_context = |file: &Path| format!("lfs hsm_state: get HSM state for '{}' failed", file.display());
    each(call.arguments, io, error_context, "can't get hsm state for", |client, file| {
        let state = client.state(file)?;
        Ok(Some(lfs_hsm_state("", HsmState { flags: state.flags, archive_id: state.archive_id })))
    })
}

fn action(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    if call.arguments.is_empty() {
        return Ok(Outcome::Usage);
    }
    let error_context =
        |file: &Path| format!("lfs hsm_action: get hsm action for '{}' failed", file.display());
    each(call.arguments, io, error_context, "can't get hsm action for", |client, file| {
        let (state, hua, offset, length) = client.action(file)?;
        let current = CurrentAction {
            action: Action::from_hua(hua),
            running: state == abi::HPS_RUNNING,
            location: Extent { offset, length },
        };
        Ok(Some(lfs_hsm_action("", current)))
    })
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, infer_long_args = true, args_override_self = true)]
struct FlagOptions {
    #[arg(short = 'r', long)]
    norelease: bool,
    #[arg(short = 'a', long)]
    noarchive: bool,
    #[arg(short, long)]
    dirty: bool,
    #[arg(short, long)]
    exists: bool,
    #[arg(short = 'A', long)]
    archived: bool,
    #[arg(short, long)]
    lost: bool,
    #[arg(short = 'i', long, default_value_t = 0)]
    archive_id: u32,
    #[arg(short, long)]
    help: bool,
    files: Vec<PathBuf>,
}

fn change_flags(call: &Call<'_>, io: &mut Session<'_>, set: bool) -> io::Result<Outcome> {
    let Some(options) = call.options::<FlagOptions>("lfs", io)? else { return Ok(Outcome::Usage) };
    let flags = [
        (options.norelease, abi::HS_NORELEASE),
        (options.noarchive, abi::HS_NOARCHIVE),
        (options.dirty, abi::HS_DIRTY),
        (options.exists, abi::HS_EXISTS),
        (options.archived, abi::HS_ARCHIVED),
        (options.lost, abi::HS_LOST),
    ];
    let mask = flags.iter().filter(|(on, _)| *on).fold(0, |mask, (_, flag)| mask | u64::from(*flag));
    if options.help || mask == 0 {
        return Ok(Outcome::Usage);
    }
    let name = call.name;
    let error_context = |file: &Path| format!("lfs {name}: change hsm flags for '{}' failed", file.display());
    each(&options.files, io, error_context, "Can't change hsm flags for", |client, file| {
        if set {
            client.set_state(file, mask, 0, options.archive_id)?;
        } else {
            client.set_state(file, 0, mask, 0)?;
        }
        Ok(None)
    })
}

fn path2fid(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let mut code = 0;
    for file in call.arguments.iter().map(Path::new) {
        match Client::of(file).and_then(|client| client.fid(file)) {
            Ok(fid) if call.arguments.len() == 1 => writeln!(io.out, "{fid}")?,
            Ok(fid) => writeln!(io.out, "{}: {fid}", file.display())?,
            Err(error) => {
                let (errno, text) = reason(&error);
                writeln!(io.err, "lfs path2fid: cannot get fid for '{}': {text}", file.display())?;
                code = if code == 0 { errno } else { code };
            }
        }
    }
    if call.arguments.is_empty() {
        writeln!(io.err, "lfs path2fid: FILE... must be specified")?;
        return Ok(Outcome::Usage);
    }
    Ok(Outcome::Code(code))
}

fn fid2path(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let Some((place, fids)) = call.arguments.split_first().filter(|(_, fids)| !fids.is_empty()) else {
        writeln!(io.err, "Usage: lfs fid2path FSNAME|ROOT FID...")?;
        return Ok(Outcome::Usage);
    };
    let typed = Path::new(place);
    // With a file system name, print paths relative to the mount point. With a mount point, print absolute
    // paths.
    let found = if typed.is_absolute() {
        Client::of(typed).map(|client| (client, Some(typed.components().collect::<PathBuf>())))
    } else {
        Client::of(io.root.as_deref().unwrap_or(typed)).and_then(|client| match client.fsname() {
            Ok(name) if name.as_bytes() == place.as_bytes() => Ok((client, None)),
            _ => Err(ClientError::NotThere(typed.to_path_buf())),
        })
    };
    let (client, mount) = match found {
        Ok(found) => found,
        Err(_) => {
            let text = strerror(libc::ENODEV);
            writeln!(io.err, "lfs fid2path: cannot resolve mount point for '{}': {text}", typed.display())?;
            return Ok(Outcome::Code(libc::ENODEV as u8));
        }
    };
    let mut code = 0;
    let mut failed = |errno: u8| code = if code == 0 { errno } else { code };
    for text in fids.iter().map(|fid| fid.to_string_lossy()) {
        let Ok(fid) = text.parse::<Fid>() else {
            writeln!(io.err, "lfs fid2path: invalid FID '{text}'")?;
            failed(libc::EINVAL as u8);
            continue;
        };
        match client.paths_of(fid) {
            Ok(paths) => {
                for path in paths {
                    let whole = mount.as_ref().map_or_else(|| path.clone(), |mount| mount.join(&path));
                    writeln!(io.out, "{}", whole.display())?;
                }
            }
            Err(error) => {
                let (errno, reason) = reason(&error);
                writeln!(io.err, "lfs fid2path: cannot find {} {text}: {reason}", typed.display())?;
                failed(errno);
            }
        }
    }
    Ok(Outcome::Code(code))
}
