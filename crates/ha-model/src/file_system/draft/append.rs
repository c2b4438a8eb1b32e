//! Merges a draft into a manually maintained file, without changing the file's existing lines.

use std::ops::Range;

/// A file writes `nids`, `zpools` or `targets` in flow style, with brackets or braces.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{key}` is not on a line of its own, so entries cannot be appended to it")]
pub struct FlowStyleError {
    key: &'static str,
}

/// Adds the NIDs, pools and targets of `draft` to the text `file`, and returns the result. The draft must be
/// one that extends (`Draft::extends`) the file system. The caller must load the result to validate it,
/// and only then write it to disk.
///
/// # Errors
/// Fails if the draft has entries for a key that the file writes in flow style.
pub fn append(file: &str, draft: &str) -> Result<String, FlowStyleError> {
    // The added lines get the same line ending as the file. If the file's last line has no line ending, add
    // one first.
    let line_end = if file.contains("\r\n") { "\r\n" } else { "\n" };
    let mut lines: Vec<String> = file.split_inclusive('\n').map(str::to_owned).collect();
    if let Some(last) = lines.last_mut()
        && !last.ends_with('\n')
    {
        last.push_str(line_end);
    }

    // Add the entries under each key of the draft to the end of the same key in the file.
    let draft: Vec<&str> = draft.lines().collect();
    for key in ["nids:", "zpools:", "targets:"] {
        let Some(draft_entries) = lines_under_key(&draft, key) else { continue };
        if !lines.iter().any(|line| starts_with_key(line, key)) {
            lines.push(format!("{key}{line_end}"));
        }
        let file_entries = lines_under_key(&lines, key).ok_or(FlowStyleError { key })?;

        // YAML requires the same indentation for all entries of a block.
        let draft_indent = indentation(&draft[draft_entries.clone()]).unwrap_or(0);
        let padding = " ".repeat(indentation(&lines[file_entries.clone()]).unwrap_or(draft_indent));
        let added = draft[draft_entries]
            .iter()
            .map(|line| format!("{padding}{}{line_end}", line.get(draft_indent..).unwrap_or(line)));
        lines.splice(file_entries.end..file_entries.end, added);
    }
    Ok(lines.concat())
}

/// Returns whether a line starts with `key` in any style, including JSON.
fn starts_with_key(line: &str, key: &str) -> bool {
    line.trim_start_matches(['\u{feff}', ' ', '{']).replace('"', "").starts_with(key)
}

fn is_content(line: &str) -> bool {
    !line.trim().is_empty() && !line.trim_start().starts_with('#')
}

fn indentation(lines: &[impl AsRef<str>]) -> Option<usize> {
    let first = lines.iter().map(AsRef::as_ref).find(|line| is_content(line))?;
    Some(first.len() - first.trim_start_matches(' ').len())
}

/// Returns the line range of the block under a top-level key. Trailing comments are included only if they are
/// indented as part of the last entry, so that a `# format: true` stays with its target.
fn lines_under_key(lines: &[impl AsRef<str>], key: &str) -> Option<Range<usize>> {
    let lines: Vec<&str> = lines.iter().map(|line| line.as_ref().trim_start_matches('\u{feff}')).collect();
    let start =
        1 + lines.iter().position(|line| line.strip_prefix(key).is_some_and(|rest| !is_content(rest)))?;
    let inside_entry = " ".repeat(indentation(&lines[start..]).unwrap_or(0) + 1);

    let mut end = start;
    for (index, line) in lines.iter().enumerate().skip(start) {
        let is_comment_of_entry = line.starts_with(&inside_entry) && !line.trim().is_empty();
        if !is_content(line) && !is_comment_of_entry {
            continue;
        }
        // The next top-level key ends the block.
        if !line.starts_with([' ', '-']) {
            break;
        }
        end = index + 1;
    }
    Some(start..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_lines_are_preserved() {
        let draft = "# Add:\nnids:\n  c: [3]\ntargets:\n- name: B   # 1 GiB\n  hosts: [c]\n# Passed over\n";
        for (file, expected) in [
            (
                "nids: # all\n  a: [1]\ntargets:\n- name: A",
                Some(
                    "nids: # all\n  a: [1]\n  c: [3]\ntargets:\n- name: A\n- name: B   # 1 GiB\n  hosts: [c]\n",
                ),
            ),
            (
                "targets:\r\n# old\r\n  - {name: A}\r\n\r\n# its name\r\nname: x\r\n",
                Some(
                    "targets:\r\n# old\r\n  - {name: A}\r\n  - name: B   # 1 GiB\r\n    hosts: [c]\r\n\r\n# its name\r\n\
                     name: x\r\nnids:\r\n  c: [3]\r\n",
                ),
            ),
            (
                "\u{feff}targets:\n    - name: A\n      # format: true\n    # more\nnids:\n\n",
                Some(
                    "\u{feff}targets:\n    - name: A\n      # format: true\n    - name: B   # 1 GiB\n      hosts: [c]\n    \
                     # more\nnids:\n  c: [3]\n\n",
                ),
            ),
            ("nids: {a: [1]}\ntargets:\n- name: A\n", None),
            ("targets: [{name: A}]\n", None),
        ] {
            assert_eq!(append(file, draft).ok().as_deref(), expected, "{file}");
        }
    }
}
