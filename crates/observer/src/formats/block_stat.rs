//! Parses the `stat` file of a block device (Documentation/block/stat.rst in Linux).

use serde::Serialize;

/// The counters of a block device. Reads and writes are added up.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct BlockStat {
    pub completed: u64,
    /// Total duration of the completed requests. Some drivers always report 0.
    pub wait_ms: u64,
    pub in_flight: u64,
    /// The time during which the device had any request in flight.
    pub busy_ms: u64,
}

/// Returns `None` if a field is missing or is not a number.
pub fn parse(text: &str) -> Option<BlockStat> {
    let fields: Vec<u64> = text.split_ascii_whitespace().map_while(|word| word.parse().ok()).collect();
    let [reads, _, _, read_ms, writes, _, _, write_ms, in_flight, busy_ms, ..] = fields[..] else {
        return None;
    };
    Some(BlockStat {
        completed: reads.checked_add(writes)?,
        wait_ms: read_ms.checked_add(write_ms)?,
        in_flight,
        busy_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_counters_are_unknown() {
        let expected = BlockStat { completed: 30, wait_ms: 700, in_flight: 4, busy_ms: 650 };
        assert_eq!(parse("  10 1 80 300  20 2 160 400  4 650 700\n"), Some(expected));
        assert_eq!(parse("10 1 80 300 20 2 160 400 -1 650 700"), None);
        assert_eq!(parse(""), None);
    }
}
