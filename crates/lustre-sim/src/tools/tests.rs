#![allow(clippy::unwrap_used)] // Tests fail by panicking.

use std::ffi::{OsStr, OsString};

use super::{Session, Tool};
use crate::server::{Options, Server};

/// Runs command lines in order on one file system with the files `a` and `b`, and checks their exit codes and
/// output. `{}` stands for the root.
fn check_commands(lines: &[(&str, u8, &str)]) {
    let dir = tempfile::tempdir().unwrap();
    let mut options = Options::new(dir.path());
    options.mdts = 1;
    options.wall = Some(0x6b00_0000);
    let _server = Server::start(options).unwrap();
    let root = dir.path().canonicalize().unwrap();
    for name in ["a", "b"] {
        std::fs::write(root.join(name), name).unwrap();
    }
    std::fs::write(root.join("list"), format!("{0}/a\n{0}/b\n", root.display())).unwrap();
    for (line, code, expected) in lines {
        let here = |text: &str| text.replace("{}", root.to_str().unwrap());
        let mut words = line.split(' ').map(|word| OsString::from(here(word)));
        let tool = Tool::called(&words.next().unwrap()).unwrap();
        let mut out = Vec::new();
        let mut err = Vec::new();
        let mut io = Session { out: &mut out, err: &mut err, root: Some(root.clone()) };
        let result = tool.run(&words.collect::<Vec<_>>(), &mut io).unwrap();
        let printed = String::from_utf8([err, out].concat()).unwrap();
        assert_eq!((printed.as_str(), result), (here(expected).as_str(), *code), "{line}");
    }
}

#[test]
fn the_program_name_selects_the_tool() {
    for (program, tool) in
        [("lfs", Some("lfs")), ("/usr/bin/lctl", Some("lctl")), ("lustre-sim", None), ("", None)]
    {
        assert_eq!(Tool::called(OsStr::new(program)).map(|tool| tool.name), tool, "{program}");
    }
}

#[test]
fn requests() {
    check_commands(&[
        ("lfs hsm_archive --arch=1 --data tag=x {}/a {}/b", 0, ""),
        (
            "lfs hsm_action {}/a {}/b",
            0,
            "{}/a: ARCHIVE waiting (from 0 to EOF)\n{}/b: ARCHIVE waiting (from 0 to EOF)\n",
        ),
        ("lfs hsm action {}/list", 0, "{}/list: NOOP\n"),
        ("lfs hsm_archive -l {}/list", 0, ""),
        ("lfs hsm_archive -l {}/none", 2, "Cannot read the file list {}/none: No such file or directory\n"),
        ("lfs hsm_release {}/a", 1, "Cannot send HSM request (use of {}/a): Operation not permitted\n"),
        ("lfs hsm_archive {}/none", 2, "Cannot stat {}/none: No such file or directory\n"),
        (
            "lfs hsm_restore -a 1 {}/a",
            4,
            "error: -a is supported only when archiving or removing\n\
             usage: hsm_restore [--filelist FILELIST] [--data DATA] FILE...\n",
        ),
        (
            "lfs hsm_cancel {} {}/a",
            4,
            "error: \"{}\" is not a regular file\n\
             usage: hsm_cancel [--filelist FILELIST] [--data DATA] FILE...\n",
        ),
        ("lfs hsm_cancel --mntpath {} x", 22, "hsm: 'x' is not a valid FID\n"),
        (
            "lfs hsm_cancel --now {}/a",
            4,
            "lfs: unrecognized option '--now'\n\
             usage: hsm_cancel [--filelist FILELIST] [--data DATA] FILE...\n",
        ),
    ]);
}

#[test]
fn states() {
    check_commands(&[
        ("lfs hsm_state {}/a", 0, "{}/a: (0x00000000)\n"),
        ("lfs hsm_set --exists --archived -i 2 {}/a", 0, ""),
        ("lfs hsm_state {}/a", 0, "{}/a: (0x00000009) exists archived, archive_id:2\n"),
        ("lfs hsm_clear --archived {}/a", 0, ""),
        (
            "lfs hsm_state {}/a {}/none {}/b",
            2,
            "can't get hsm state for {}/none: No such file or directory\n{}/a: (0x00000001) exists, archive_id:2\n",
        ),
        ("lfs hsm_state /", 25, "can't get hsm state for /: Inappropriate ioctl for device\n"),
        (
            "lfs hsm_clear {}/a",
            4,
            "usage: hsm_clear [--norelease] [--noarchive] [--dirty] [--exists] [--archived] [--lost] FILE...\n",
        ),
    ]);
}

#[test]
fn fids() {
    check_commands(&[
        ("lfs path2fid {}/b", 0, "[0x200000402:0x1:0x0]\n"),
        ("lfs path2fid {}/a {}/b", 0, "{}/a: [0x200000402:0x2:0x0]\n{}/b: [0x200000402:0x1:0x0]\n"),
        ("lfs fid2path {}/ [0x200000402:0x1:0x0]", 0, "{}/b\n"),
        ("lfs fid2path testfs0 0x200000402:0x1:0x0", 0, "b\n"),
        (
            "lfs fid2path {} [0x200000402:0x9:0x0] x",
            2,
            "lfs fid2path: cannot find {} [0x200000402:0x9:0x0]: No such file or directory\n\
             lfs fid2path: invalid FID 'x'\n",
        ),
        (
            "lfs fid2path other [0x200000402:0x1:0x0]",
            19,
            "lfs fid2path: cannot resolve mount point for 'other': No such device\n",
        ),
    ]);
}

#[test]
fn parameters() {
    let none = "No such file or directory\n";
    let ours = "lctl: the embedded Lustre has only mdt.*.hsm.*, mdt.*.hsm_control and mdd.*.changelog_*\n";
    check_commands(&[
        ("lctl get_param mdt.*.hsm_control", 0, "mdt.testfs0-MDT0000.hsm_control=enabled\n"),
        ("lctl get_param mdt.*.hsm.agents", 0, ""),
        ("lctl get_param -n mdt/*/hsm/agents mdt.*.hsm.max_requests", 0, "3\n"),
        (
            "lctl get_param -N mdt.*.hsm.a*s",
            0,
            "mdt.testfs0-MDT0000.hsm.actions\nmdt.testfs0-MDT0000.hsm.active_requests\nmdt.testfs0-MDT0000.hsm.agents\n",
        ),
        ("lctl set_param mdt.*.hsm.max_requests=7", 0, "mdt.testfs0-MDT0000.hsm.max_requests=7\n"),
        ("lctl set_param -n mdt.*.hsm.max_requests 8", 0, ""),
        ("lctl set_param -P mdt.*.hsm.loop_period=1", 0, ""),
        ("lctl set_param -P osc.*.none=1", 0, ""),
        ("lctl get_param -n mdt.*.hsm.loop_period mdt.*.hsm.max_requests", 0, "1\n8\n"),
        (
            "lctl set_param mdt.*.hsm.max_requests=0",
            22,
            "error: set_param: setting /sys/fs/lustre/mdt/testfs0-MDT0000/hsm/max_requests=0: Invalid argument\n\
             error: set_param: setting 'mdt/*/hsm/max_requests'='0': Invalid argument\n",
        ),
        (
            "lctl get_param osc.*.none mdt.*.hsm.max_requests",
            2,
            &format!(
                "error: get_param: param_path 'osc/*/none': {none}{ours}mdt.testfs0-MDT0000.hsm.max_requests=8\n"
            ),
        ),
        (
            "lctl list_param -F mdt.* mdt.*.hsm.l*",
            0,
            "mdt.testfs0-MDT0000/\nmdt.testfs0-MDT0000.hsm.loop_period=\n",
        ),
    ]);
}

#[test]
fn unsupported_commands_are_rejected_and_help_lists_the_others() {
    check_commands(&[
        (
            "lfs quota",
            1,
            "lfs: 'quota' is not a valid command of the embedded Lustre. See 'lfs --list-commands'.\n",
        ),
        (
            "lctl --list-commands",
            0,
            "lctl of the embedded Lustre supports these commands:\n  get_param [-n | -N] \
                 PARAM...\n  set_param [-n] [-P] PARAM=VALUE...\n  list_param [-F] PARAM...\n  \
                 --device MDT changelog_register [-n] [--user NAME]\n  \
                 --device MDT changelog_deregister {ID | --user NAME}\n  pool_new FSNAME.POOL\n  \
                 pool_add FSNAME.POOL OST...\n  pool_list {FSNAME[.POOL] | MOUNT}\n",
        ),
        ("lctl help set_param", 0, "usage: set_param [-n] [-P] PARAM=VALUE...\n"),
    ]);
}
