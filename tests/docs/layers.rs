//! The parts of the HSM core stand on each other as `docs/development.md` draws it.
//! The compiler keeps their fields apart, but allows circles.

use std::path::Path;

/// Each part, and the parts that it may name.
const PARTS: [(&str, &[&str]); 6] = [
    ("table", &[]),
    ("movers", &["table"]),
    ("mdt", &["table"]),
    ("dispatch", &["table", "movers"]),
    ("views", &["table", "movers", "mdt", "dispatch"]),
    ("coordinator", &["table", "movers", "mdt", "dispatch", "views"]),
];

#[test]
fn a_part_names_only_those_below_it() {
    for (part, below) in PARTS {
        let others =
            PARTS.iter().map(|(other, _)| other).filter(|other| **other != part && !below.contains(other));
        let mut forbidden: Vec<String> = others.map(|other| format!("{other}::")).collect();
        forbidden.extend((part != "coordinator").then(|| "Coordinator".to_owned()));
        forbidden.extend(["table", "dispatch"].contains(&part).then(|| "Effect".to_owned()));
        for file in Path::new(env!("CARGO_MANIFEST_DIR")).join("src/hsm").join(part).read_dir().unwrap() {
            let path = file.unwrap().path();
            let text = std::fs::read_to_string(&path).unwrap();
            for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
                assert!(!forbidden.iter().any(|name| line.contains(name)), "{}: {line}", path.display());
            }
        }
    }
}
