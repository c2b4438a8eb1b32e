//! Decides from the arguments of `tests/run.sh` which test programs to build, and which of their tests to run.

use super::areas::{self, AREAS, Area, QUICK};
use crate::Result;

/// The word that selects the quick tests and all areas.
const ALL: &str = "all";

#[derive(Default)]
pub struct Selection {
    /// The areas whose programs, packages and tools are needed.
    pub areas: Vec<&'static Area>,
    /// The test programs to build by name.
    pub test_programs: Vec<String>,
    /// If there are any, a test runs only if its name contains one of them.
    pub filters: Vec<String>,
}

impl Selection {
    /// `words` are areas and filters, and `programs` are the values of `--test`.
    pub fn new(words: Vec<String>, programs: &[String]) -> Result<Self> {
        let mut selection = Self::default();
        for program in programs {
            let area = area_of(program).ok_or_else(|| format!("no area has a test program `{program}`"))?;
            selection.add_program(area, program);
        }

        for word in words {
            if word == ALL {
                [QUICK].into_iter().chain(AREAS).for_each(|area| selection.add_area(area));
            } else if let Some(area) = areas::every().find(|area| area.name == word) {
                selection.add_area(area);
            } else {
                selection.filters.push(word);
            }
        }

        if selection.areas.is_empty() {
            selection.add_areas_of_filters();
        }
        Ok(selection)
    }

    pub fn has_quick_tests(&self) -> bool {
        self.has(QUICK)
    }

    pub fn has_only_quick_tests(&self) -> bool {
        self.has_quick_tests() && self.areas.len() == 1
    }

    pub fn includes(&self, test_name: &str) -> bool {
        self.filters.is_empty() || self.filters.iter().any(|filter| test_name.contains(filter))
    }

    /// A filter that starts with `PROGRAM::` needs only that program. Any other applies to the quick tests.
    fn add_areas_of_filters(&mut self) {
        for filter in self.filters.clone() {
            let program = filter.split_once("::").map_or("", |(program, _)| program);
            match area_of(program) {
                Some(area) => self.add_program(area, program),
                None => self.add_area(QUICK),
            }
        }
        if self.filters.is_empty() {
            self.add_area(QUICK);
        }
    }

    fn add_area(&mut self, area: &'static Area) {
        if !self.has(area) {
            self.areas.push(area);
        }
        self.test_programs.extend(area.named_tests().iter().map(ToString::to_string));
    }

    fn add_program(&mut self, area: &'static Area, program: &str) {
        if !self.has(area) {
            self.areas.push(area);
        }
        self.test_programs.push(program.to_owned());
    }

    fn has(&self, area: &Area) -> bool {
        self.areas.iter().any(|selected| selected.name == area.name)
    }
}

fn area_of(test_program: &str) -> Option<&'static Area> {
    areas::every().find(|area| area.named_tests().contains(&test_program))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(words: &str, programs: &str) -> Result<Selection> {
        let split = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        Selection::new(split(words), &split(programs))
    }

    #[test]
    fn only_what_the_arguments_need_is_selected() {
        for (words, programs, areas, test_programs) in [
            ("", "", "quick", ""),
            ("base::", "", "quick", ""),
            ("mover", "", "mover", "mover preload s3"),
            ("daemon::tls", "", "hsm", "daemon"),
            ("daemon::tls base::", "", "hsm quick", "daemon"),
            ("web logs", "", "web", "page observer"),
            ("chaos", "ha", "ha", "ha"),
            ("stress", "", "stress", "stress"),
        ] {
            let selection = select(words, programs).unwrap();
            let names: Vec<&str> = selection.areas.iter().map(|area| area.name).collect();
            assert_eq!(names.join(" "), areas, "{words}");
            assert_eq!(selection.test_programs.join(" "), test_programs, "{words}");
        }
    }

    #[test]
    fn all_has_the_quick_tests_and_every_area() {
        let names: Vec<&str> = select("all", "").unwrap().areas.iter().map(|area| area.name).collect();
        assert_eq!(names, ["quick", "hsm", "mover", "policy", "ha", "web", "site"]);
    }

    #[test]
    fn a_misspelled_program_is_rejected() {
        assert!(select("", "hms").is_err());
    }
}
