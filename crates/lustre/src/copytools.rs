//! Parses the MDT parameter `hsm/agents`, which lists the registered copytools by the UUID of their client
//! mount.
//!
//! Each line is `uuid=UUID archive_id=ANY requests=[current:1 ok:2 errors:0]` (Lustre mdt_hsm_cdt_agent.c
//! `mdt_hsm_agent_debugfs_show`). The daemon adopts the requests of a copytool that is not listed, so a line
//! that is not understood must never make a copytool look absent.

use coordinatool_hsm_protocol::copytools::{Copytools, MAX_UUID_BYTES};

use super::lctl_prefix::Line;
use super::tunables::{index_of, is_mdt_of};

/// Finds the registered copytools in the lines of one listing.
#[derive(Debug, Default)]
pub(super) struct CopytoolParser {
    /// Whether the latest heading in the listing names an MDT of another file system.
    is_elsewhere: bool,
}

impl CopytoolParser {
    /// Parses a line of a listing that is not a request, and adds what it shows to `copytools`.
    pub(super) fn line(&mut self, line: &str, fsname: &str, copytools: &mut Copytools) {
        let Line { parameter, text, .. } = Line::split(line);
        if let Some(parameter) = parameter {
            self.is_elsewhere = !is_mdt_of(parameter.mdt, fsname);
            if !self.is_elsewhere
                && matches!(parameter.name, "hsm.agents" | "hsm/agents")
                && let Some(index) = index_of(parameter.mdt)
            {
                copytools.add_mdt(index);
            }
        }
        let Some((prefix, entry)) = text.split_once("uuid=") else { return };
        // A prefix such as `mds1: ` means that several hosts' lines are mixed, so the latest heading may not
        // apply.
        if self.is_elsewhere && prefix.is_empty() {
            return;
        }
        match parse_entry(entry) {
            Some((uuid, sent)) => copytools.add(uuid, sent),
            None => copytools.note_invalid_line(),
        }
    }
}

/// Parses the text after `uuid=`. Returns the UUID and the sum of the request counts.
fn parse_entry(entry: &str) -> Option<(&str, u64)> {
    let (uuid, rest) = entry.split_once(" archive_id=")?;
    let (counts, _) = rest.split_once("requests=[")?.1.split_once(']')?;
    let mut sent: i64 = 0;
    for count in counts.split_whitespace() {
        // Add the counts as signed numbers: `current` is negative if requests of an earlier registration have
        // completed.
        sent = sent.wrapping_add(count.split_once(':')?.1.parse().ok()?);
    }
    if (1..=MAX_UUID_BYTES).contains(&uuid.len()) { Some((uuid, sent.unsigned_abs())) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "uuid=a archive_id=1,2 requests=[current:-1 ok:4 errors:2]";

    fn read(text: &str) -> Copytools {
        let mut copytools = Copytools::default();
        let mut parser = CopytoolParser::default();
        text.lines().for_each(|line| parser.line(line, "lus", &mut copytools));
        copytools
    }

    #[test]
    fn requests_are_summed_over_the_mdts() {
        let mut both = read(&format!("mdt.lus-MDT0000.hsm.agents={A}"));
        both.merge(&read(&format!("mdt.lus-MDT001a.hsm.agents=\n{A}")));
        assert_eq!((both.request_count_of("a"), both.mdts()), (Some(10), &[0, 26].into()));
    }

    #[test]
    fn a_copytool_is_absent_only_from_a_list_that_was_understood() {
        let ours = "mdt.lus-MDT0000.hsm.agents=";
        let other = "mdt.old-MDT0000.hsm.agents=";
        for (text, is_absent) in [
            (ours.to_owned(), true),
            (format!("{ours}\n{other}\n{A}"), true),
            (format!("{ours}\n{A}"), false),
            (format!("/sys/kernel/debug/lustre/mdt/lus-MDT0000/hsm/agents:{A}"), false),
            (format!("mds1: {ours}\nmds2: {other}\nmds1: {A}"), false),
            (format!("{ours}\nuuid=b archive_id=ANY requests=[cur"), false),
            (other.to_owned(), false),
            ("mdt.lus-MDT0000.hsm.max_requests=3".to_owned(), false),
        ] {
            assert_eq!(read(&text).is_absent("a"), is_absent, "{text}");
        }
    }
}
