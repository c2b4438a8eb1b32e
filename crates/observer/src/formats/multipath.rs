//! Parses the output of `dmsetup status --target multipath`.

/// Returns the device numbers (such as `8:16`) of the failed paths. A map's line lists each path as its
/// device number, `A` (active) or `F` (failed), and its failure count (`multipath_status`,
/// drivers/md/dm-mpath.c).
pub fn failed_paths(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split_whitespace();
    let is_device = |word: &str| {
        word.split_once(':')
            .is_some_and(|(major, minor)| [major, minor].iter().all(|n| n.parse::<u32>().is_ok()))
    };
    words
        .clone()
        .zip(words.skip(1))
        .filter_map(move |(path, state)| (state == "F" && is_device(path)).then_some(path))
}
