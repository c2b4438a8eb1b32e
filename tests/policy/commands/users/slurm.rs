//! Runs the staging job of the users' guide on Slurm.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use harness::{Munge, Process, TEST_VARIABLE, Testbed};

use super::hsm::release;
use super::{ALICE, LoginNode, start_bed};

const GUIDE: &str = include_str!("../../../../docs/users.md");

/// Starts the controller and one node.
fn start_slurm(bed: &Testbed, munge: &Munge) -> [Process; 2] {
    let directory = bed.directory().join("slurm");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("cgroup.conf"), "CgroupPlugin=cgroup/v1\n").unwrap();

    // Slurm listens on all addresses. The kernel assigns no port below 32768, and no other test uses these.
    let first_port = 20_000 + (std::process::id() % 5000) as u16 * 2;
    let mut free_ports = (first_port..).filter(|port| TcpListener::bind(("0.0.0.0", *port)).is_ok());
    let [controller_port, node_port] = [(); 2].map(|()| free_ports.next().unwrap());
    let top = directory.display();
    let configuration = format!(
        "ClusterName=test\nSlurmctldHost=localhost(127.0.0.1)\nSlurmctldPort={controller_port}\n\
         SlurmdPort={node_port}\nAuthInfo=socket={}\nStateSaveLocation={top}\nSlurmdSpoolDir={top}\n\
         SlurmctldPidFile={top}/controller.pid\nSlurmdPidFile={top}/node.pid\nProctrackType=proctrack/pgid\n\
         MailProg=/bin/true\nSelectType=select/cons_tres\nSelectTypeParameters=CR_CPU\n\
         SlurmdParameters=config_overrides\nSchedulerParameters=batch_sched_delay=0,sched_interval=1\n\
         NodeName=node NodeAddr=127.0.0.1 CPUs=2\nPartitionName=all Nodes=node Default=YES\n",
        munge.socket().display()
    );
    fs::write(directory.join("slurm.conf"), configuration).unwrap();

    [("slurmctld", &["-D"][..]), ("slurmd", &["-D", "-N", "node"])].map(|(name, arguments)| {
        let mut command = Command::new(Path::new("/usr/sbin").join(name));
        command
            .args(arguments)
            .env("SLURM_CONF", directory.join("slurm.conf"))
            .env(TEST_VARIABLE, bed.directory());
        Process::spawn(name, command, &bed.log_path(name))
    })
}

#[test]
fn a_job_starts_only_after_its_staging_job_has_restored_the_input() {
    let Some((bed, munge)) = start_bed("users-slurm") else { return };
    let _slurm = start_slurm(&bed, &munge);
    let node = LoginNode::start(&bed, &munge, "");
    node.create(ALICE, &[("alice/mesh", 0o600)]);
    release(&node, "alice/mesh");

    let shell = |script: &str| {
        let programs = bed.programs().path("");
        let mut command = node.program(ALICE, Path::new("/bin/sh"));
        command.args(["-ec", script]).current_dir(node.site.path("alice"));
        command.env("PATH", format!("{}:/usr/bin", programs.display()));
        let output = command.env("SLURM_CONF", bed.directory().join("slurm/slurm.conf")).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let advice = GUIDE
        .split("```")
        .find_map(|block| block.strip_prefix("sh\n").filter(|text| text.contains("sbatch")))
        .unwrap();
    let jobs = || shell("squeue --noheader --states=all --sort=i --format=%T").replace('\n', " ");
    shell("printf '#!/bin/sh\\nctool file list --json mesh >result\\n' >job.sh");
    bed.wait("the node is idle", || shell("sinfo --noheader --format=%T || true") == "idle\n");

    // A typo cancels the job, and does no harm to the node.
    shell(&format!("echo mseh >input.list\n{advice}"));
    bed.wait("the job is cancelled", || jobs() == "FAILED CANCELLED ");

    node.site.run("hsm lock", 0);
    shell(&format!("echo mesh >input.list\n{advice}"));
    node.site._daemon.wait_known(1);
    assert_eq!(jobs(), "FAILED CANCELLED RUNNING PENDING ");
    node.site.run("hsm unlock", 0);
    bed.wait("both jobs have completed", || jobs() == "FAILED CANCELLED COMPLETED COMPLETED ");
    assert!(fs::read_to_string(node.site.path("alice/result")).unwrap().contains("\"offline\":false"));
}
