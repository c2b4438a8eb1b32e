//! Renders the configuration file that `discover` prints.

use crate::draft;
use crate::draft::{Draft, Group, Host};

/// The comment at the top of the file.
const HEADING: &str = "Written by `ctool fs discover`. Review this file, add a fence device to every host, \
    then check it with `ctool ha validate`.";

/// Returns the text of the file. It lists `hosts` in the given order, followed by the hosts that appear only
/// in groups.
pub fn render(hosts: &[String], groups: &[Group]) -> String {
    draft::render(&Draft {
        notes: vec![HEADING.to_owned()],
        hosts: hosts.iter().map(|host| Host::named(host)).collect(),
        groups: groups.to_vec(),
        ..Draft::default()
    })
}
