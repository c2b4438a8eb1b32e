//! Parses the output of `dmsetup status --target multipath`.

/// Returns the device numbers (such as `8:16`) of the failed paths. A map's line lists each path as its
/// device number, `A` (active) or `F` (failed), and its failure count (`multipath_status`,
/// drivers/md/dm-mpath.c).
pub fn failed_paths(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split_whitespace();
    let pairs = words.clone().zip(words.skip(1));
    pairs.filter(|(path, state)| *state == "F" && is_device_number(path)).map(|(path, _)| path)
}

fn is_device_number(word: &str) -> bool {
    word.split_once(':')
        .is_some_and(|(major, minor)| major.parse::<u32>().is_ok() && minor.parse::<u32>().is_ok())
}
