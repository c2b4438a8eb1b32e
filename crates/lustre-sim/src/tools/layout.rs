//! The `lfs` commands that show and change layouts.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Parser;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::HS_RELEASED;

use super::osts::short_pool_name;
use super::{Call, Command, Outcome, Session, strerror};
use crate::client::{Client, ClientError};
use crate::control::{LayoutChange, LayoutOutcome};
use crate::storage::{Layout, Placement, STRIPE_BYTES};

pub(super) const COMMANDS: &[Command] = &[
    Command { name: "setstripe", usage: "setstripe [-p POOL] [-i OST] {DIRECTORY | NEW_FILE}", run: set },
    Command { name: "mkdir", usage: "mkdir -i MDT [-c 1] DIRECTORY", run: make_directory },
    Command { name: "getstripe", usage: "getstripe [-p | -i | -N] FILE", run: show },
    Command {
        name: "migrate",
        usage: "migrate [--non-block] [-p POOL] [-i OST | -o OSTS] FILE",
        run: migrate,
    },
    Command {
        name: "mirror",
        usage: "mirror {extend -N [-p POOL] [-i OST] | resync | split --mirror-id ID -d} FILE",
        run: mirror,
    },
];

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, infer_long_args = true, args_override_self = true)]
struct StripeOptions {
    #[arg(short, long)]
    pool: Option<String>,
    #[arg(short = 'i', long)]
    stripe_index: Option<u32>,
    /// Only the first OST is used, because each mirror has one stripe.
    #[arg(short, long = "ost", value_delimiter = ',')]
    osts: Vec<u32>,
    /// Components, stripe counts and stripe sizes are ignored, because each mirror has one stripe.
    #[arg(short = 'E', long = "component-end", allow_negative_numbers = true)]
    _component_end: Option<String>,
    #[arg(short = 'c', long = "stripe-count", allow_negative_numbers = true)]
    _stripe_count: Option<i32>,
    #[arg(short = 'S', long = "stripe-size")]
    _stripe_size: Option<String>,
    #[arg(short, long)]
    non_block: bool,
    file: PathBuf,
}

impl StripeOptions {
    fn placement(&self) -> Placement {
        Placement {
            pool: self.pool.as_deref().map(|name| short_pool_name(name).to_owned()),
            ost: self.stripe_index.or(self.osts.first().copied()),
        }
    }
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, infer_long_args = true)]
enum MirrorOptions {
    Extend {
        #[arg(short = 'N', long = "mirror-count", required = true)]
        _one_mirror: bool,
        #[command(flatten)]
        stripes: StripeOptions,
    },
    Resync {
        file: PathBuf,
    },
    Split {
        #[arg(long)]
        mirror_id: u16,
        #[arg(short = 'd', long = "destroy", required = true)]
        _destroy: bool,
        file: PathBuf,
    },
}

fn set(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let Some(options) = call.options::<StripeOptions>("lfs setstripe", io)? else {
        return Ok(Outcome::Usage);
    };
    let is_new_file = !options.file.is_dir();
    if is_new_file && let Err(error) = File::create_new(&options.file) {
        let errno = error.raw_os_error().unwrap_or(libc::EIO);
        return io.exit(
            errno,
            &format!("lfs setstripe: cannot create '{}': {}", options.file.display(), strerror(errno)),
        );
    }
    let outcome = apply(io, "setstripe", &options.file, &LayoutChange::Set(options.placement()))?;
    if is_new_file && !matches!(outcome, Outcome::Code(0)) {
        std::fs::remove_file(&options.file)?;
    }
    Ok(outcome)
}

fn migrate(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let Some(options) = call.options::<StripeOptions>("lfs migrate", io)? else { return Ok(Outcome::Usage) };
    let change = LayoutChange::Migrate { placement: options.placement(), blocks_writers: !options.non_block };
    apply(io, "migrate", &options.file, &change)
}

fn mirror(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    match call.options("lfs mirror", io)? {
        Some(MirrorOptions::Extend { stripes, .. }) => {
            apply(io, "extend", &stripes.file, &LayoutChange::Extend(stripes.placement()))
        }
        Some(MirrorOptions::Resync { file }) => apply(io, "resync", &file, &LayoutChange::Resync),
        Some(MirrorOptions::Split { mirror_id, file, .. }) => {
            apply(io, "split", &file, &LayoutChange::Split { mirror_id })
        }
        None => Ok(Outcome::Usage),
    }
}

/// Changes a layout. On failure, prints the last line of Lustre's message and returns its exit code.
fn apply(io: &mut Session<'_>, verb: &str, file: &Path, change: &LayoutChange) -> io::Result<Outcome> {
    use LayoutChange::{Extend, Migrate, Resync, Split};
    use LayoutOutcome::{Busy, Done, InvalidPlacement, NoSuchMirror, NotMirrored, Released};
    let name = file.display();
    let context = format!("error: lfs {verb}: {name}");
    let (outcome, client) =
        match Client::of(file).and_then(|client| Ok((client.change_layout(file, change.clone())?, client))) {
            Ok(result) => result,
            Err(error) => return io.fail(&context, &error),
        };

    // In its messages, the `lfs` of 2.15 names the command `mirror` as well as the subcommand.
    let is_mirror_command = matches!(change, Extend(_) | Resync | Split { .. });
    let names_mirror = is_mirror_command && client.storage().is_ok_and(|storage| storage.lfs_of_2_15);
    let lfs = if names_mirror { "lfs mirror" } else { "lfs" };
    let failure =
        |errno, step: &str| (errno, format!("error: {lfs} {verb}: {name}: {step}: {}", strerror(errno)));

    let (code, message) = match (outcome, change) {
        (Done, _) => return Ok(Outcome::Code(0)),
        (InvalidPlacement, Extend(_)) => failure(libc::ESPIPE, "data copy failed"),
        (InvalidPlacement, Migrate { .. }) => failure(libc::EINVAL, "cannot create volatile file"),
        (InvalidPlacement, _) => failure(libc::EINVAL, "no such pool or OST"),
        // Lustre's `lfs` exits with 0 after these two errors.
        (NotMirrored, Split { .. }) => {
            (0, format!("error {lfs} split: file '{name}' has 1 component, cannot split"))
        }
        (NoSuchMirror, Split { mirror_id }) => {
            (0, format!("error {lfs} split: file '{name}' does not contain mirror with id {mirror_id}"))
        }
        (NotMirrored | NoSuchMirror, _) => (libc::EINVAL, format!("{lfs}: '{name}' is not a FLR file.")),
        (Busy, Resync) => (
            libc::EBUSY,
            format!("{lfs}: '{name}' llapi_lease_get_ext resync failed: Device or resource busy."),
        ),
        (Busy, Split { .. }) => {
            (libc::EBUSY, format!("error {lfs} split: cannot get lease of file '{name}': -16"))
        }
        (Busy, _) => failure(libc::EBUSY, "cannot get lease"),
        (Released, Migrate { blocks_writers: true, .. }) => {
            failure(libc::EOPNOTSUPP, "cannot get group lock")
        }
        // Copying the data restores the file, which changes its data version.
        (Released, _) => match client.read(file) {
            Ok(_) => failure(libc::EAGAIN, "source file changed"),
            Err(error) => return io.fail(&context, &error),
        },
    };
    io.exit(code, &message)
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, infer_long_args = true, args_override_self = true)]
struct ShowOptions {
    #[arg(short, long, group = "field")]
    pool: bool,
    #[arg(short = 'i', long, group = "field")]
    stripe_index: bool,
    #[arg(short = 'N', long, group = "field")]
    mirror_count: bool,
    file: PathBuf,
}

fn show(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let Some(options) = call.options::<ShowOptions>("lfs getstripe", io)? else { return Ok(Outcome::Usage) };
    let file = &options.file;
    let query = || -> Result<_, ClientError> {
        let client = Client::of(file)?;
        Ok((client.layout(file)?, client.fid(file)?, client.state(file)?))
    };
    let (layout, fid, state) = match query() {
        Ok(found) => found,
        Err(error) => return io.fail(&format!("lfs: getstripe for '{}' failed", file.display()), &error),
    };
    match layout.mirrors().first() {
        Some(mirror) if options.pool => writeln!(io.out, "{}", mirror.pool.as_deref().unwrap_or_default())?,
        Some(mirror) if options.stripe_index => writeln!(io.out, "{}", mirror.ost)?,
        _ if options.mirror_count => writeln!(io.out, "{}", layout.mirrors().len())?,
        _ => {
            writeln!(io.out, "{}", file.display())?;
            print_layout(io.out, &layout, fid, state.flags & HS_RELEASED != 0)?;
        }
    }
    Ok(Outcome::Code(0))
}

fn print_layout(out: &mut dyn Write, layout: &Layout, fid: Fid, is_released: bool) -> io::Result<()> {
    let indent = if layout.is_composite() { "      " } else { "" };
    if layout.is_composite() {
        writeln!(out, "  lcm_layout_gen:    {}", layout.generation())?;
        writeln!(out, "  lcm_mirror_count:  {}", layout.mirrors().len())?;
        writeln!(out, "  lcm_entry_count:   {}", layout.mirrors().len())?;
    }
    for mirror in layout.mirrors() {
        if layout.is_composite() {
            writeln!(out, "    lcme_id:             {}", mirror.component_id())?;
            writeln!(out, "    lcme_mirror_id:      {}", mirror.id)?;
            writeln!(out, "    lcme_flags:          init{}", if mirror.is_stale { ",stale" } else { "" })?;
            writeln!(out, "    lcme_extent.e_start: 0")?;
            writeln!(out, "    lcme_extent.e_end:   EOF")?;
        }
        writeln!(out, "{indent}lmm_stripe_count:  1")?;
        writeln!(out, "{indent}lmm_stripe_size:   {STRIPE_BYTES}")?;
        writeln!(out, "{indent}lmm_pattern:       raid0{}", if is_released { ",released" } else { "" })?;
        writeln!(out, "{indent}lmm_layout_gen:    0")?;
        writeln!(out, "{indent}lmm_stripe_offset: {}", if is_released { 0 } else { mirror.ost })?;
        if let Some(pool) = &mirror.pool {
            writeln!(out, "{indent}lmm_pool:          {pool}")?;
        }
        let object = mirror.object(fid);
        if !is_released && layout.is_composite() {
            writeln!(out, "{indent}lmm_objects:")?;
            writeln!(out, "{indent}-   0: {{ l_ost_idx: {:>3}, l_fid: {object} }}", mirror.ost)?;
        } else if !is_released {
            writeln!(out, "\tobdidx\t\t objid\t\t objid\t\t group")?;
            writeln!(
                out,
                "\t{:>6}\t{:>14}\t{:>#13x}\t{:>#14x}",
                mirror.ost, object.oid, object.oid, object.seq
            )?;
        }
        writeln!(out)?;
    }
    Ok(())
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct DirectoryOptions {
    #[arg(short = 'i', long)]
    mdt_index: u32,
    /// Only 1 is accepted, because the embedded Lustre has no striped directories.
    #[arg(short = 'c', long, value_parser = ["1"])]
    mdt_count: Option<String>,
    directory: PathBuf,
}

fn make_directory(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let Some(DirectoryOptions { mdt_index, directory, .. }) = call.options("lfs", io)? else {
        return Ok(Outcome::Usage);
    };
    let path = std::path::absolute(&directory)?;
    match Client::of(path.parent().unwrap_or(&path)).and_then(|client| client.mkdir(&path, mdt_index)) {
        Ok(()) => Ok(Outcome::Code(0)),
        Err(error) => io.fail(&format!("lfs mkdir: dirstripe error on '{}'", directory.display()), &error),
    }
}
