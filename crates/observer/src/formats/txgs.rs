//! Parses `/proc/spl/kstat/zfs/POOL/txgs`, the recent transaction groups of a ZFS pool
//! (`spa_txg_history_show`, module/zfs/spa_stats.c of OpenZFS).

/// Returns the number of the transaction group that ZFS is writing to the disks, if there is one.
pub fn syncing(text: &str) -> Option<u64> {
    text.lines().rev().find_map(|line| {
        let mut columns = line.split_ascii_whitespace();
        let number = columns.next()?.parse().ok()?;
        if columns.nth(1)? == "S" { Some(number) } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_group_in_the_state_s_is_syncing() {
        let text = "txg      birth     state ndirty\n17  8100 C 4096\n18  8600 S 0\n19  9100 O 0\n";
        assert_eq!(syncing(text), Some(18));
        assert_eq!(syncing(&text.replace('S', "C")), None);
    }
}
