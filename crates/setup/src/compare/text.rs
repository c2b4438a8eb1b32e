//! Compares and merges texts line by line.

use std::ops::Range;

/// Limits the memory of a comparison. Beyond it, everything between the first and the last difference counts
/// as changed.
const MAX_TABLE_CELLS: usize = 16 << 20;

/// Replaces a range of lines of the old text.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Hunk<'a> {
    old: Range<usize>,
    new: Vec<&'a str>,
}

/// A line that only one of two texts has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Line<'a> {
    Removed(&'a str),
    Added(&'a str),
}

pub(super) fn difference<'a>(old: &'a str, new: &'a str) -> Vec<Line<'a>> {
    let old: Vec<&str> = old.lines().collect();
    let mut lines = Vec::new();
    for hunk in hunks(&old, new) {
        lines.extend(old[hunk.old].iter().copied().map(Line::Removed));
        lines.extend(hunk.new.into_iter().map(Line::Added));
    }
    lines
}

/// Applies the changes from `base` to `one` and those from `base` to `other`. Returns `None` if they change
/// the same or neighboring lines in different ways: a line next to a change may belong to the changed entry.
pub(super) fn merge(base: &str, one: &str, other: &str) -> Option<String> {
    let base: Vec<&str> = base.lines().collect();
    let mut changes = [hunks(&base, one), hunks(&base, other)].concat();
    changes.sort_by_key(|hunk| (hunk.old.start, hunk.old.end));
    changes.dedup();
    if changes.windows(2).any(|pair| pair[1].old.start <= pair[0].old.end) {
        return None;
    }

    let mut merged = Vec::new();
    let mut next_line = 0;
    for hunk in changes {
        merged.extend_from_slice(&base[next_line..hunk.old.start]);
        merged.extend(hunk.new);
        next_line = hunk.old.end;
    }
    merged.extend_from_slice(&base[next_line..]);
    Some(merged.into_iter().flat_map(|line| [line, "\n"]).collect())
}

/// Returns the changes in order. At least one unchanged line separates them.
fn hunks<'a>(old: &[&str], new: &'a str) -> Vec<Hunk<'a>> {
    let new: Vec<&str> = new.lines().collect();
    let start = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let (old, new) = (&old[start..], &new[start..]);
    let end = old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
    let (old, new) = (&old[..old.len() - end], &new[..new.len() - end]);

    // Each hunk ends before a common line. Treat the end of the texts as one more common line, so that the
    // last hunk is found too.
    let mut hunks = Vec::new();
    let mut next = (0, 0);
    for (in_old, in_new) in common_lines(old, new).into_iter().chain([(old.len(), new.len())]) {
        if (in_old, in_new) != next {
            hunks.push(Hunk { old: start + next.0..start + in_old, new: new[next.1..in_new].to_vec() });
        }
        next = (in_old + 1, in_new + 1);
    }
    hunks
}

/// Returns the indexes of a longest common subsequence.
fn common_lines(old: &[&str], new: &[&str]) -> Vec<(usize, usize)> {
    if old.len().saturating_mul(new.len()) > MAX_TABLE_CELLS {
        return Vec::new();
    }

    // `lengths[i][j]` is the length of the subsequence for `old[i..]` and `new[j..]`.
    let mut lengths = vec![vec![0_u32; new.len() + 1]; old.len() + 1];
    for i in (0..old.len()).rev() {
        for j in (0..new.len()).rev() {
            lengths[i][j] = if old[i] == new[j] {
                lengths[i + 1][j + 1] + 1
            } else {
                lengths[i + 1][j].max(lengths[i][j + 1])
            };
        }
    }

    let mut common = Vec::new();
    let mut i = 0;
    let mut j = 0;
    while i < old.len() && j < new.len() {
        if old[i] == new[j] {
            common.push((i, j));
            i += 1;
            j += 1;
        } else if lengths[i + 1][j] >= lengths[i][j + 1] {
            i += 1;
        } else {
            j += 1;
        }
    }
    common
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Puts each letter on a line of its own.
    fn text(letters: &str) -> String {
        letters.chars().flat_map(|letter| [letter, '\n']).collect()
    }

    #[test]
    fn only_separate_or_identical_changes_merge() {
        for (one, other, merged) in [
            ("Xbcde", "abcdY", Some("XbcdY")),
            ("abcdeX", "acde", Some("acdeX")),
            ("aXcdeZ", "aXcde", Some("aXcdeZ")),
            ("aXcde", "aYcde", None),
            ("abcdeX", "abcdeY", None),
            ("abXcde", "acde", None),
        ] {
            assert_eq!(merge(&text("abcde"), &text(one), &text(other)), merged.map(text), "{one} {other}");
        }
    }

    proptest! {
        #[test]
        fn a_change_on_one_side_is_taken_whole(base in "[a-d]{0,12}", changed in "[a-d]{0,12}") {
            let (base, changed) = (text(&base), text(&changed));
            prop_assert_eq!(merge(&base, &base, &changed), Some(changed.clone()));
            prop_assert_eq!(merge(&base, &changed, &changed), Some(changed.clone()));
            prop_assert_eq!(difference(&base, &changed).is_empty(), base == changed);
        }
    }
}
