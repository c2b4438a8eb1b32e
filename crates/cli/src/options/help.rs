//! The top-level help of `ctool` and `coordinatool-client`. clap generates the help of all subcommands.

/// The nouns of the command tree, by group. Nouns that this build lacks are skipped.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Overview", &["status", "doctor", "support-bundle"]),
    ("HSM", &["file", "copy", "request", "mover", "hsm"]),
    ("Data", &["policy", "find", "du", "undelete", "recover"]),
    ("HA", &["ha", "fs", "job", "site"]),
    ("Setup", &["setup", "cert", "psk", "completion"]),
];

/// The column at which the descriptions in [`C_OPTIONS`] start.
const DESCRIPTION_COLUMN: usize = 23;

const C_OPTIONS: &str = "\
Usage: coordinatool-client [OPTIONS]
       coordinatool-client COMMAND [ARGS]...

Without arguments, prints the status of the HSM daemon as JSON.

Modes:
  -Q, --queue          queue the requests on standard input
                       (in the format of Lustre's active_requests or actions)
      --fsname NAME    after -Q: the file system that the daemon must serve
      --lock           stop dispatching requests to movers
      --unlock         dispatch requests again
      --lock-quit      lock, and stop the daemon when no request is running
  -R, --recv           for debugging: receive requests and print them
                       (they are requeued when this client exits)
      --drain          for debugging: receive requests and DISCARD them
                       (for maintenance, use `ctool mover drain` instead)
  -V, --version        print the version
  -h, --help           print this help

Options:
  -c, --config FILE    configuration file (default: /etc/coordinatool.conf)
  -H, --host HOST      host of the daemon, or a comma-separated list
  -p, --port PORT      port of the daemon
  -I, --client-id ID   with -R or --drain: act as this mover
  -A, --archive ID     with -R or --drain: accept this archive id (repeatable)
  -i, --iters N        after -R or --drain: exit after N replies
      --timeout SEC    give up if the daemon does not respond for this long
                       (default: connect forever, wait 60 s for a reply)
  -v, --verbose        log more; twice also lists every request in the status
  -q, --quiet          log less

Examples:
  coordinatool-client --timeout 10
                       print the status from cron, without waiting forever
  lctl get_param mdt.*.hsm.active_requests | coordinatool-client -Q --timeout 60
                       queue the requests that an MDT considers active

Commands (also available as `ctool COMMAND`; see `ctool --help`):
";

/// Lists the nouns of `root` with their descriptions, by group.
fn command_list(root: &clap::Command, describe: impl Fn(&clap::Command) -> String) -> String {
    let mut text = String::new();
    for (group, names) in GROUPS {
        for (index, noun) in names.iter().filter_map(|name| root.find_subcommand(name)).enumerate() {
            let title = if index == 0 { group } else { "" };
            text += &format!("{title:<10}{:<15}{}\n", noun.get_name(), describe(noun));
        }
    }
    text
}

fn description(noun: &clap::Command) -> String {
    noun.get_about().map(ToString::to_string).unwrap_or_default()
}

/// Returns the top-level help for the command tree `root`. It fits a terminal of 80 by 24 characters.
pub(crate) fn overview(root: &clap::Command) -> String {
    let name = root.get_name();
    let commands = command_list(root, description);
    format!(
        "Usage: {name} COMMAND [ARGS]...\n\
         {commands}\
         For details and examples, run `{name} COMMAND --help` or `man ctool`.\n"
    )
}

/// Returns the first line of a C-compatible option's description, or an empty string for an unknown option.
pub fn about(long: &str) -> &'static str {
    let names_option =
        |line: &&str| line.trim_start().split([' ', ',']).any(|word| word.strip_prefix("--") == Some(long));
    let line = C_OPTIONS.lines().filter(|line| line.trim_start().starts_with('-')).find(names_option);
    line.and_then(|line| line.get(DESCRIPTION_COLUMN..)).unwrap_or_default()
}

/// Returns the help of `coordinatool-client` for the command tree `root`.
pub(super) fn of_client(root: &clap::Command) -> String {
    let describe = |noun: &clap::Command| match noun.get_name() {
        "status" => "Show alerts and the state of HSM".to_owned(),
        _ => description(noun),
    };
    C_OPTIONS.to_owned() + &command_list(root, describe)
}
