//! The commands of `lctl` and `lfs` for pools and free space.

use std::io;
use std::path::{Path, PathBuf};

use clap::Parser;

use super::{Call, Command, Outcome, Session};
use crate::client::{Client, ClientError};
use crate::control::Storage;
use crate::storage::{Health, ost_uuid};

const POOL_LIST: Command =
    Command { name: "pool_list", usage: "pool_list {FSNAME[.POOL] | MOUNT}", run: list_pools };

pub(super) const LCTL_COMMANDS: &[Command] = &[
    Command { name: "pool_new", usage: "pool_new FSNAME.POOL", run: create_pool },
    Command { name: "pool_add", usage: "pool_add FSNAME.POOL OST...", run: add_to_pool },
    POOL_LIST,
];

pub(super) const LFS_COMMANDS: &[Command] =
    &[Command { name: "df", usage: "df [-h] [--lazy] [--pool POOL] [PATH]", run: free_space }, POOL_LIST];

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct PoolOptions {
    name: String,
    osts: Vec<String>,
}

fn client_named(io: &Session<'_>, fsname: &str) -> Result<Client, ClientError> {
    let client = io.client()?;
    if client.fsname().is_ok_and(|name| name == fsname) {
        Ok(client)
    } else {
        Err(ClientError::NotThere(fsname.into()))
    }
}

/// Removes the optional `FSNAME.` from the name of a pool.
pub(super) fn short_pool_name(name: &str) -> &str {
    name.split_once('.').map_or(name, |(_, pool)| pool)
}

fn create_pool(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let Some(PoolOptions { name, .. }) = call.options("lctl", io)? else { return Ok(Outcome::Usage) };
    let Some((fsname, pool)) = name.split_once('.') else { return Ok(Outcome::Usage) };
    match client_named(io, fsname).and_then(|client| client.create_pool(pool)) {
        Ok(()) => io.exit(0, &format!("Pool {name} created")),
        Err(error) => io.fail(call.name, &error),
    }
}

fn add_to_pool(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let Some(PoolOptions { name, osts }) = call.options("lctl", io)? else { return Ok(Outcome::Usage) };
    let Some((fsname, pool)) = name.split_once('.').filter(|_| !osts.is_empty()) else {
        return Ok(Outcome::Usage);
    };
    for ost in osts {
        let digits = ost.trim_end_matches("_UUID").rsplit("OST").next().unwrap_or_default();
        let Ok(index) = u32::from_str_radix(digits, 16) else { return Ok(Outcome::Usage) };
        let uuid = ost_uuid(fsname, index);
        if let Err(error) = client_named(io, fsname).and_then(|client| client.add_to_pool(pool, index)) {
            return match error.errno() {
                Some(libc::EEXIST) => {
                    io.exit(libc::EEXIST, &format!("pool_add: {uuid} is already in pool {name}"))
                }
                Some(libc::ENODEV) => {
                    io.exit(libc::ENODEV, &format!("pool_add: {uuid} is not part of the '{fsname}' fs."))
                }
                _ => io.fail(call.name, &error),
            };
        }
        writeln!(io.err, "OST {uuid} added to pool {name}")?;
    }
    Ok(Outcome::Code(0))
}

fn list_pools(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let Some(PoolOptions { name, .. }) = call.options(call.name, io)? else { return Ok(Outcome::Usage) };
    let (client, selected) = match name.split_once('.') {
        _ if name.starts_with('/') => (Client::of(Path::new(&name)), None),
        Some((fsname, pool)) => (client_named(io, fsname), Some(pool)),
        None => (client_named(io, &name), None),
    };
    let Storage { fsname, pools, .. } = match client.and_then(|client| client.storage()) {
        Ok(storage) => storage,
        Err(error) => return io.fail(call.name, &error),
    };
    if let Some(selected) = selected {
        let Some(pool) = pools.iter().find(|pool| pool.name == selected) else {
            return io.exit(libc::ENOENT, &format!("pool_list: pool {name} does not exist"));
        };
        writeln!(io.out, "Pool: {name}")?;
        pool.osts.iter().try_for_each(|index| writeln!(io.out, "{}", ost_uuid(&fsname, *index)))?;
    } else {
        writeln!(io.out, "Pools from {fsname}:")?;
        pools.iter().try_for_each(|pool| writeln!(io.out, "{fsname}.{}", pool.name))?;
    }
    Ok(Outcome::Code(0))
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, infer_long_args = true, args_override_self = true)]
struct SpaceOptions {
    #[arg(short, long)]
    human_readable: bool,
    /// Has no effect, because the embedded Lustre never waits for an OST.
    #[arg(short = 'l', long = "lazy")]
    _lazy: bool,
    #[arg(short, long)]
    pool: Option<String>,
    path: Option<PathBuf>,
}

impl SpaceOptions {
    fn amount(&self, bytes: u64) -> String {
        if !self.human_readable {
            return format!("{:>11}", bytes / 1024);
        }
        let power = bytes.max(1024).ilog(1024);
        let unit = ['K', 'M', 'G', 'T', 'P', 'E'][power as usize - 1];
        format!("{:>8.1}{unit}", bytes as f64 / 1024u64.pow(power) as f64)
    }

    fn row(&self, name: &str, size_bytes: u64, used_bytes: u64) -> String {
        let amounts = [size_bytes, used_bytes, size_bytes - used_bytes].map(|bytes| self.amount(bytes));
        let percent = (u128::from(used_bytes) * 100).div_ceil(size_bytes.max(1).into());
        format!("{name:<20} {} {percent:>3}%", amounts.join(" "))
    }
}

/// Prints only OSTs, because the MDTs have no size.
fn free_space(call: &Call<'_>, io: &mut Session<'_>) -> io::Result<Outcome> {
    let Some(options) = call.options::<SpaceOptions>("lfs df", io)? else { return Ok(Outcome::Usage) };
    let client = options.path.as_deref().map_or_else(|| io.client(), Client::of);
    let (storage, client) = match client.and_then(|client| Ok((client.storage()?, client))) {
        Ok(found) => found,
        Err(error) => return io.fail("lfs df", &error),
    };
    let is_selected = |index: &u32| {
        options.pool.as_deref().map(short_pool_name).is_none_or(|name| {
            storage.pools.iter().any(|pool| pool.name == name && pool.osts.contains(index))
        })
    };
    let mount = client.root().display();
    let unit = if options.human_readable { "bytes" } else { "1K-blocks" };
    let gap = if storage.lfs_of_2_15 { " " } else { "  " };
    writeln!(io.out, "{:<20} {unit:>11} {:>11} {:>11} Use%{gap}Mounted on", "UUID", "Used", "Available")?;
    let mut size_bytes = 0u64;
    let mut used_bytes = 0u64;
    for (index, ost) in (0..).zip(&storage.osts).filter(|(index, _)| is_selected(index)) {
        let state = match ost.health {
            Health::Healthy => "",
            Health::Degraded => "D",
            Health::ReadOnly => "R",
            Health::Down => continue,
        };
        let row = options.row(&ost_uuid(&storage.fsname, index), ost.size_bytes, ost.used_bytes);
        let line = format!("{row}{gap}{mount}[OST:{index}] {state}");
        writeln!(io.out, "{}", if storage.lfs_of_2_15 { line.trim_end() } else { &line })?;
        size_bytes = size_bytes.saturating_add(ost.size_bytes);
        used_bytes = used_bytes.saturating_add(ost.used_bytes);
    }
    let end = if storage.lfs_of_2_15 { "" } else { " " };
    writeln!(io.out, "\n{}{gap}{mount}{end}\n", options.row("filesystem_summary:", size_bytes, used_bytes))?;
    Ok(Outcome::Code(0))
}
