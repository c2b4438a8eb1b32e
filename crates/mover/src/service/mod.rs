//! Starts the mover's threads.

mod link;
mod mailbox;
mod main_loop;
mod offer;
mod process;
mod requests;
mod shared;
mod statistics;
mod trash;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::ThreadId;
use std::time::Duration;

use coordinatool_archive::Adopt;
use coordinatool_destinations::Locations;
use coordinatool_hsm_protocol::shim::{Shim, ShimConfig};
use coordinatool_lustre::mount::Mount;
use coordinatool_mover_link::guards::SearchBudget;
use coordinatool_mover_link::{Config, Servers};
use coordinatool_system::file_limit::raise_file_limit;
use coordinatool_system::logging::NOTICE;
use coordinatool_system::service::Failure;
use coordinatool_system::threads::spawn_detached;
use link::CoordinatorLink;
use main_loop::MainLoop;
use shared::Shared;

use crate::availability::ServedArchive;
use crate::event_fifo::EventFifo;
use crate::lease::Lease;
use crate::options::Options;
use crate::worker::WorkerSettings;
use crate::{system_failure, user_failure};

/// The default of `max_archive` and `max_restore`. It is high because one sync can serve many small files
/// that are copied at the same time.
const DEFAULT_MAX_TRANSFERS: u32 = 64;
const DEFAULT_MAX_REMOVES: u32 = 16;

/// Serves requests until the mover stops. With `--dry-run`, it only probes the destinations. With `--daemon`,
/// the foreground process only checks the settings and starts a background process, which serves.
pub(crate) fn run(
    options: &Options,
    config: &Config,
    locations: &Locations,
    mount: &Path,
) -> Result<(), Failure> {
    let mount = crate::open_mount(mount)?;
    let servers = Servers::from_config(config, link::log).map_err(user_failure)?;
    if options.dry_run {
        return check_destinations(locations, &mount);
    }

    let lease = Lease::default();
    let mover_id = shim_config(config, mount.fsname(), Vec::new()).client_id;
    let mut archives = Vec::new();
    for location in &locations.archives {
        let archive = locations.open(location, &mount).map_err(user_failure)?;
        let archive = archive.with_views(location.views_of(&mover_id));
        archives.push(ServedArchive::new(location.clone(), archive, lease.clock));
    }

    // Go to the background only now, so that the errors above still set the exit code of the foreground
    // process.
    if options.daemon && !process::is_background_process() {
        return process::start_in_background();
    }
    let _pid_file =
        options.pid_file.as_deref().map(process::lock_pid_file).transpose().map_err(user_failure)?;
    raise_file_limit();

    serve(options, config, locations, Resources { mount, archives, lease, servers })
}

/// What a mover opens before it goes to the background.
struct Resources {
    mount: Mount,
    archives: Vec<ServedArchive>,
    lease: Lease,
    servers: Servers,
}

/// Starts the threads, reports that the mover is ready, and runs its main loop until it stops.
fn serve(
    options: &Options,
    config: &Config,
    locations: &Locations,
    resources: Resources,
) -> Result<(), Failure> {
    let Resources { mount, archives, lease, servers } = resources;
    let archive_ids: Vec<u32> = locations.archives.iter().flat_map(|archive| archive.ids.clone()).collect();
    let archive_count = archive_ids.len();
    let protocol_config = shim_config(config, mount.fsname(), archive_ids);
    let names: Vec<_> =
        archives.iter().flat_map(|served| served.archive.destinations()).map(|one| one.name()).collect();
    let summary = format!(
        "mover {} serves {} with {}",
        protocol_config.client_id,
        protocol_config.fsname,
        names.join(", ")
    );

    let shared = Arc::new(Shared {
        mount,
        archives,
        lease,
        can_defer: false.into(),
        events: EventFifo::open(options.event_fifo.as_deref())
            .map_err(|error| format!("cannot open --event-fifo: {error}"))?,
        settings: WorkerSettings { copies_xattrs: !options.no_xattr, trash_period: config.trash_period },
        checksum_failures: 0.into(),
        repaired_copies: 0.into(),
        search_budget: SearchBudget::default(),
    });

    // `Shim` is the state machine of the mover protocol, which this program shares with the preload library.
    let link = CoordinatorLink::new(Shim::new(protocol_config), servers, shared.lease.clock);
    let main_loop = trash::start_threads(&shared)
        .and_then(|()| MainLoop::new(options, &shared, link))
        .map_err(|error| Failure::System(format!("cannot start the mover's threads: {error}")))?;

    tracing::info!(target: NOTICE, "{summary}");
    // Like `lhsmtool_posix`, write the start and the end to the FIFO of `--event-fifo`.
    shared.events.registration("REGISTER", &shared.mount, archive_count);
    process::announce_ready(&summary);
    let result = main_loop.run();
    shared.events.registration("UNREGISTER", &shared.mount, archive_count);
    result
}

fn shim_config(config: &Config, fsname: &str, archive_ids: Vec<u32>) -> ShimConfig {
    let nonblocking = false;
    let shim = config.shim(fsname.to_owned(), archive_ids, nonblocking);
    ShimConfig {
        max_archive: shim.max_archive.or(Some(DEFAULT_MAX_TRANSFERS)),
        max_restore: shim.max_restore.or(Some(DEFAULT_MAX_TRANSFERS)),
        max_remove: shim.max_remove.or(Some(DEFAULT_MAX_REMOVES)),
        // Turn this timeout off. It is for other copytools, which can drop a request without beginning it.
        begin_timeout: Duration::ZERO,
        ..shim
    }
}

/// Implements `--dry-run`. `lhsmtool_posix` instead reports requests as done without copying, which loses
/// data.
fn check_destinations(locations: &Locations, mount: &Mount) -> Result<(), Failure> {
    for location in &locations.archives {
        let archive = locations.open(location, mount).map_err(user_failure)?;
        for (index, destination) in archive.destinations().iter().enumerate() {
            archive.probe_destination(index, Adopt::Never).map_err(system_failure)?;
            println!("{} is available", destination.name());
        }
        for destination in archive.old_destinations().all() {
            destination.probe(Adopt::Never).map_err(system_failure)?;
            println!("{} is available as an old destination", destination.name());
        }
    }
    Ok(())
}

/// Starts a thread that is never joined, because it can hang in a file system.
fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<ThreadId> {
    spawn_detached(name, body)
}
