//! Parses the `stat` file of a block device (Documentation/block/stat.rst in Linux).

use coordinatool_observer_api::disks::Disk;

/// Returns `None` if a field is missing or is not a number.
pub fn parse(text: &str) -> Option<Disk> {
    let fields: Vec<u64> = text.split_ascii_whitespace().map_while(|word| word.parse().ok()).collect();
    let [reads, _, _, read_ms, writes, _, _, write_ms, in_flight, busy_ms, ..] = fields[..] else {
        return None;
    };
    Some(Disk {
        completed: reads.checked_add(writes)?,
        wait_ms: read_ms.checked_add(write_ms)?,
        in_flight,
        busy_ms,
        journal_blocked: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_counters_are_unknown() {
        let expected =
            Disk { completed: 30, wait_ms: 700, in_flight: 4, busy_ms: 650, journal_blocked: None };
        assert_eq!(parse("  10 1 80 300  20 2 160 400  4 650 700\n"), Some(expected));
        assert_eq!(parse("10 1 80 300 20 2 160 400 -1 650 700"), None);
        assert_eq!(parse(""), None);
    }
}
