//! `dmsetup status --target multipath`.

/// The numbers (`8:16`) of the paths that are not used since they have failed. In a map's line each path is its number, then
/// `A` or `F`, then how often it has failed (`multipath_status`, drivers/md/dm-mpath.c).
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
