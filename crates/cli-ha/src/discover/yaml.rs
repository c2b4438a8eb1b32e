//! The configuration file that `discover` writes.

use crate::draft;
use crate::draft::{Draft, Group, Host};

/// The comment at the top of the file.
const HEADING: &str =
    "Written by `discover`. Read it all, give every host a fence device, then check it with `validate`.";

/// The text of the file. It lists `hosts` in this order, then the hosts that only groups name.
pub fn render(hosts: &[String], groups: &[Group]) -> String {
    draft::render(&Draft {
        notes: vec![HEADING.to_owned()],
        hosts: hosts.iter().map(|host| Host::named(host)).collect(),
        groups: groups.to_vec(),
        ..Draft::default()
    })
}
