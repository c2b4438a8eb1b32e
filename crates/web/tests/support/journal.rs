//! The systemd journal of a simulated server: a mock `journalctl`, and functions that append to its log.
//! `root` is the directory that the server's observer gets as `--root`.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use harness::{json, write_program};

/// Kernel log levels.
pub const ERROR: u8 = 3;
pub const WARNING: u8 = 4;
pub const INFO: u8 = 6;

/// The cursor of an entry is its offset in the file.
const JOURNALCTL: &str = r#"#!/bin/sh
PATH=/usr/bin:/bin file=daemons offset=0 first=1 follow=
for word; do
    case $word in
        _TRANSPORT=kernel) file=kernel ;;
        --after-cursor=*) offset=${word#*=} first=2 ;;
        --follow) follow="--follow --pid=$PPID" ;;
    esac
done
file=${0%/bin/*}/journal/$file
exec tail -n "+$(($(head -c "$offset" "$file" | wc -l) + first))" $follow "$file"
"#;

/// Creates an empty journal, and `bin/journalctl`.
pub fn install(root: &Path) {
    for directory in ["bin", "journal"] {
        fs::create_dir_all(root.join(directory)).unwrap();
    }
    for file in ["journal/kernel", "journal/daemons"] {
        File::create(root.join(file)).unwrap();
    }
    write_program(&root.join("bin/journalctl"), JOURNALCTL);
}

/// Appends each line of `text` to the kernel log.
pub fn kernel(root: &Path, level: u8, text: &str) {
    append(root, None, 0, level, text);
}

/// Appends a line such as `WARN cannot ...` to the log of a service such as `coordinatool-agent`.
pub fn daemon(root: &Path, service: &str, text: &str) {
    append(root, Some(service), 0, INFO, text);
}

fn append(root: &Path, service: Option<&str>, age_seconds: u64, level: u8, text: &str) {
    let path = root.join(if service.is_some() { "journal/daemons" } else { "journal/kernel" });
    let mut file = File::options().append(true).open(path).unwrap();
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() - Duration::from_secs(age_seconds);
    for line in text.lines() {
        let entry = json!({
            "__CURSOR": file.metadata().unwrap().len().to_string(),
            "__REALTIME_TIMESTAMP": time.as_micros().to_string(),
            "_SYSTEMD_UNIT": service.map(|service| format!("{service}.service")),
            "PRIORITY": level.to_string(),
            "MESSAGE": line,
        });
        file.write_all(format!("{entry}\n").as_bytes()).unwrap();
    }
}

/// Logs the past hours of a healthy target: its start, and minor trouble that depends on its `number`.
pub fn write_history(root: &Path, target: &str, number: usize) {
    let log = |minutes: u64, level, text: String| {
        append(root, None, minutes * 60 - number as u64 % 50, level, &text);
    };
    let client = format!("6f1c02d4-91be-4c57-a3e0-5b7d{number:08x} (at 10.1.2.{}@o2ib)", 1 + number % 24);
    log(
        601,
        WARNING,
        format!("Lustre: {target}: Will be in recovery for at least 5:00, or until 24 clients reconnect"),
    );
    log(
        600,
        INFO,
        format!("Lustre: {target}: Recovery over after 1:00, of 24 clients 24 recovered and 0 were evicted."),
    );
    match number {
        0 => log(
            42,
            WARNING,
            format!(
                "Lustre: {target}: haven't heard from client {client} in 227 seconds. I think it's dead, \
                 and I am evicting it."
            ),
        ),
        1 => append(
            root,
            Some("coordinatool-observer"),
            7200,
            INFO,
            "INFO listening on https://0.0.0.0:32221/metrics",
        ),
        2 => {
            for minutes in [97, 95, 92, 91] {
                log(
                    minutes,
                    WARNING,
                    format!(
                        "Lustre: {target}: Bulk IO write error with {client}, client will retry: rc = -110"
                    ),
                );
                log(minutes, WARNING, format!("Lustre: {target}: Client {client} reconnecting"));
            }
        }
        3 => {
            log(185, WARNING, "device-mapper: multipath: 253:3: Failing path 8:48.".to_owned());
            log(184, WARNING, "device-mapper: multipath: 253:3: Reinstating path 8:48.".to_owned());
        }
        _ => {}
    }
}
