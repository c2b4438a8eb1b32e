//! A cluster to try things on: servers may crash, and boot when they are powered on.

use std::process::ExitCode;
use std::time::Duration;

use harness::demo::Shell;
use harness::ha::Cluster;
use harness::{Programs, write_program};

/// What is said in the beginning: what runs, and what to type first.
const GREETING: &str = "\
Four servers in two pairs, and a manager. Try first:
  coordinatool-client ha status                what runs where
  crash oss2                                   a server dies; soon its target runs on oss1
  coordinatool-client ha events                what was done about it, and why
  coordinatool-client ha power on oss2         it boots
  coordinatool-client ha failback --onto oss2  and has its target back
`exit` ends it all. More to try: docs/ha.md";

/// Opens it, and ends with the shell.
pub fn open() -> ExitCode {
    println!("Starting ...");
    let (mut cluster, _) = super::start(false);
    let directory = cluster.directory().to_owned();
    let (programs, crashes) = (directory.join("bin"), directory.join("crash"));
    for directory in [&programs, &crashes] {
        std::fs::create_dir_all(directory).expect("a directory can be made");
    }
    let crash = format!(
        "#!/bin/sh\nup='{}'\n[ -f \"$up/$1\" ] && : >'{}'/\"$1\" && exit\n\
         echo \"Usage: crash SERVER, one of\" $(ls \"$up\") >&2\nexit 2\n",
        directory.join("boot").display(),
        crashes.display()
    );
    write_program(&programs.join("crash"), &crash);
    let shell = Shell::new("ha-demo", &directory)
        .programs(Programs::find_ha().path(""))
        .programs(programs)
        .variable("COORDINATOOL_HA_SOCKET", cluster.socket())
        .variable("HALO_CONFIG", cluster.configuration());
    println!("{GREETING}");
    std::thread::scope(|scope| {
        let shell = scope.spawn(|| shell.run(&directory));
        while !shell.is_finished() {
            play(&mut cluster);
            std::thread::sleep(Duration::from_millis(50));
        }
        shell.join().unwrap_or(ExitCode::FAILURE)
    })
}

/// Servers do what machines do: they die when they should crash, and boot when they were powered on.
fn play(cluster: &mut Cluster) {
    for host in cluster.host_names() {
        let booted = cluster.directory().join("boot").join(&host);
        if std::fs::remove_file(cluster.directory().join("crash").join(&host)).is_ok() {
            cluster.power_off(&host);
            let _ = std::fs::remove_file(&booted);
        }
        if !booted.exists() && !cluster.is_off(&host) {
            cluster.start_agent(&host);
        }
    }
}
