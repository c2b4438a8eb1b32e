//! Interactive demo clusters, whose servers can crash and which boot when they are powered on.

use std::process::ExitCode;
use std::time::Duration;

use harness::demo::{Shell, install_cleanup_handlers};
use harness::ha::{Cluster, Fencing, Shape};
use harness::{Programs, write_program};

/// The introduction for `--shell`. `tests/harness/tests/demo.rs` runs the suggested commands.
const GREETING: &str = "\
This shell has an HA manager and four simulated Lustre servers in two failover pairs.
Try a failover and a failback:

  ctool ha status                show where each target runs
  crash oss2                     cut a server's power; its target moves to oss1
  ctool ha events                show what the manager did, and why
  ctool ha power on oss2         boot the server again
  ctool ha reset oss2            allow it to be fenced automatically again
  ctool ha failback --onto oss2  once it is connected, move its target back

`ctool --help` lists all commands, and docs/ha/install.md has more examples.
Type `exit` to stop the demo and remove its files.
";

/// The introduction for `--disks`.
const DISKS_GREETING: &str = "\
This shell has an HA manager, two simulated servers with five blank disks, and a client.
`on HOST COMMAND` runs a command on one of them. Create a file system and fail it over:

  ctool fs discover --devices demo  find the disks and draft ha.d/demo.yaml
  ctool fs create demo              format and mount the targets
  on client mount -t lustre 10.0.0.1@tcp:10.0.0.2@tcp:/demo /mnt
  on client lfs df                  list the targets as the client sees them
  crash server1                     cut a server's power; its targets move to server2
  ctool fs show demo                show where each target runs

`ctool --help` lists all commands, and docs/ha/file-systems.md has more examples.
Type `exit` to stop the demo and remove its files.
";

/// Starts the cluster and runs a shell until the user exits.
pub fn open() -> ExitCode {
    println!("Starting ...");
    shell(super::start(false).0, GREETING)
}

/// Like [`open`], with two servers that have only blank disks.
pub fn open_with_disks() -> ExitCode {
    install_cleanup_handlers().expect("cannot install the signal handlers");
    println!("Starting ...");
    let mut shape = Shape::hosts(0).set("detection_time", "3s").set("agent_grace", "1s");
    let hosts = ["server1", "server2"];
    shape.hosts = hosts.map(|host| (host.to_owned(), Fencing::Test)).to_vec();
    let mut cluster = Cluster::with_site(shape);
    for size in [2, 16, 16, 16, 16] {
        cluster.add_disk(size, &hosts);
    }
    let programs = cluster.directory().join("bin");
    std::fs::create_dir_all(&programs).expect("cannot create a directory");
    let on = format!(
        "#!/bin/sh\nhosts='{}/hosts'\n[ $# -gt 1 ] && [ -d \"$hosts/$1\" ] && PATH=$hosts/$1/bin:$PATH && shift && exec \"$@\"\n\
         echo \"Usage: on HOST COMMAND, where HOST is one of:\" $(ls \"$hosts\") >&2\nexit 2\n",
        cluster.site().directory().display()
    );
    write_program(&programs.join("on"), &on);
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_connected();
    shell(cluster, DISKS_GREETING)
}

fn shell(mut cluster: Cluster, greeting: &str) -> ExitCode {
    let directory = cluster.directory().to_owned();
    let programs = directory.join("bin");
    let crashes = directory.join("crash");
    for directory in [&programs, &crashes] {
        std::fs::create_dir_all(directory).expect("cannot create a directory");
    }
    let crash = format!(
        "#!/bin/sh\nup='{}'\n[ -f \"$up/$1\" ] && : >'{}'/\"$1\" && exit\n\
         echo \"Usage: crash SERVER, where SERVER is one of:\" $(ls \"$up\") >&2\nexit 2\n",
        directory.join("boot").display(),
        crashes.display()
    );
    write_program(&programs.join("crash"), &crash);
    let shell = Shell::new("ha-demo", &directory)
        .programs(Programs::find_ha().path(""))
        .programs(programs)
        .variable("COORDINATOOL_HA_SOCKET", cluster.socket())
        .variable("HALO_CONFIG", cluster.configuration());
    println!("{greeting}");
    std::thread::scope(|scope| {
        let shell = scope.spawn(|| shell.run(&directory));
        while !shell.is_finished() {
            simulate_servers(&mut cluster);
            std::thread::sleep(Duration::from_millis(50));
        }
        shell.join().unwrap_or(ExitCode::FAILURE)
    })
}

/// Simulates the hardware: powers off the servers named by `crash`, and boots those that were powered on.
fn simulate_servers(cluster: &mut Cluster) {
    for host in cluster.host_names() {
        if std::fs::remove_file(cluster.directory().join("crash").join(&host)).is_ok() {
            cluster.power_off(&host);
            let _ = std::fs::remove_file(cluster.directory().join("boot").join(&host));
        }
    }
    cluster.simulate_hosts();
}
