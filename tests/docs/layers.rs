//! The parts of the HSM core stand on each other as `docs/development.md` draws it.
//! The compiler keeps their fields apart, but allows circles.

use std::collections::BTreeSet;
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

/// Whoever opens a part's `mod.rs` sees all that others can call, and a face grows by nothing unseen.
#[test]
fn the_face_of_a_part_is_listed_in_its_mod_rs() {
    for name in ["Table", "Movers", "Mdt", "Dispatch", "Views"] {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/hsm").join(name.to_lowercase());
        let mut public = BTreeSet::new();
        for file in folder.read_dir().unwrap() {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            for rest in text.split(&format!("\nimpl {name} {{")).skip(1) {
                let methods = rest.split("\n}").next().unwrap().split("pub fn ").skip(1);
                public.extend(methods.map(|method| method.split(['(', '<']).next().unwrap().to_owned()));
            }
        }
        let text = std::fs::read_to_string(folder.join("mod.rs")).unwrap();
        let items = text.split("//! Its face:").nth(1).unwrap().split("\n\n").next().unwrap();
        let lists =
            items.split("\n//!\n").next().unwrap().split("//! - ").filter_map(|item| item.split_once(": "));
        let listed = lists.flat_map(|(_, list)| list.split('`').skip(1).step_by(2));
        assert_eq!(listed.map(str::to_owned).collect::<BTreeSet<_>>(), public, "{name}");
    }
}
