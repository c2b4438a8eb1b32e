//! The exemptions of a purge rule. A large site has thousands, so they are indexed by what they require of a file.

use std::fmt;
use std::ops::Deref;

use coordinatool_policy_api::time::Timestamp;
use rustc_hash::FxHashMap;

use crate::condition::{Comparison, Condition, FileView, Predicate, Quantity, Truth};
use crate::decision::{Reason, Verdict};

#[derive(Debug, Clone, PartialEq)]
pub struct Exemption {
    pub when: Condition,
    /// The first second in which the exemption no longer applies.
    pub end: Option<Timestamp>,
}

/// Dereferences to the exemptions in the order of the policy file. The other fields hold positions in that list.
#[derive(Clone, Default, PartialEq)]
pub struct Exemptions {
    all: Vec<Exemption>,
    by_owner: FxHashMap<u64, Vec<usize>>,
    by_group: FxHashMap<u64, Vec<usize>>,
    by_project: FxHashMap<u64, Vec<usize>>,
    /// By a path at or above every file that matches.
    by_path: FxHashMap<Vec<u8>, Vec<usize>>,
    /// The length of the longest key of `by_path`.
    longest_path: usize,
    /// These are tested for every file.
    unindexed: Vec<usize>,
}

/// Something that a file must have to match a condition.
enum Requirement {
    Owner(u64),
    Group(u64),
    Project(u64),
    AtOrBelow(Vec<u8>),
}

impl Requirement {
    fn of(condition: &Condition) -> Option<Self> {
        condition.requirements().iter().find_map(|requirement| {
            let Condition::Leaf(predicate) = requirement else { return None };
            match *predicate {
                Predicate::Number(Quantity::Owner, Comparison::Equal, id) => Some(Self::Owner(id)),
                Predicate::Number(Quantity::Group, Comparison::Equal, id) => Some(Self::Group(id)),
                Predicate::Number(Quantity::Project, Comparison::Equal, id) => Some(Self::Project(id)),
                Predicate::Path(ref glob) => {
                    let start = glob.fixed_start();
                    if start.is_empty() { None } else { Some(Self::AtOrBelow(start)) }
                }
                _ => None,
            }
        })
    }
}

impl FromIterator<Exemption> for Exemptions {
    fn from_iter<T: IntoIterator<Item = Exemption>>(all: T) -> Self {
        let mut exemptions = Self::default();
        for (position, exemption) in all.into_iter().enumerate() {
            for alternative in exemption.when.alternatives() {
                let positions = match Requirement::of(alternative) {
                    Some(Requirement::Owner(id)) => exemptions.by_owner.entry(id).or_default(),
                    Some(Requirement::Group(id)) => exemptions.by_group.entry(id).or_default(),
                    Some(Requirement::Project(id)) => exemptions.by_project.entry(id).or_default(),
                    Some(Requirement::AtOrBelow(path)) => {
                        exemptions.longest_path = exemptions.longest_path.max(path.len());
                        exemptions.by_path.entry(path).or_default()
                    }
                    None => &mut exemptions.unindexed,
                };
                if positions.last() != Some(&position) {
                    positions.push(position);
                }
            }
            exemptions.all.push(exemption);
        }
        exemptions
    }
}

impl fmt::Debug for Exemptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.all.fmt(f)
    }
}

impl Deref for Exemptions {
    type Target = [Exemption];

    fn deref(&self) -> &[Exemption] {
        &self.all
    }
}

impl Exemptions {
    /// Returns the most restrictive verdict of the exemptions that have not ended. `file` must be a living file.
    pub(crate) fn verdict(&self, file: &FileView<'_>, now: Timestamp) -> Verdict {
        let verdict_of = |position: usize| self.all[position].verdict(file, now);
        let known = self.possible_matches(file).map(verdict_of).min().unwrap_or(Verdict::Eligible);

        // An exemption cannot be true without its requirement. So if that is unknown, only doubt can be added.
        let without_project = self.by_project.values().take_while(|_| file.attributes.project.is_none());
        let without_path = self.by_path.values().take_while(|_| file.path.is_none());
        let mut doubtful = without_project.chain(without_path).flatten();
        if known == Verdict::Eligible && doubtful.any(|position| verdict_of(*position) != Verdict::Eligible) {
            return Verdict::Unknown;
        }
        known
    }

    /// Returns the positions of the exemptions whose requirements the file is known to meet, some more than once.
    pub(crate) fn possible_matches<'a>(
        &'a self,
        file: &FileView<'a>,
    ) -> impl Iterator<Item = usize> + use<'a> {
        let attributes = file.attributes;
        let by_id = [
            self.by_owner.get(&attributes.uid.into()),
            self.by_group.get(&attributes.gid.into()),
            attributes.project.and_then(|project| self.by_project.get(&project.into())),
        ];

        let path = file.path.unwrap_or_default();
        let ends = (1..=path.len().min(self.longest_path))
            .filter(move |end| matches!(path.get(*end), None | Some(b'/')));
        let by_path = ends.map(move |end| self.by_path.get(&path[..end]));

        by_id.into_iter().chain(by_path).flatten().flatten().chain(&self.unindexed).copied()
    }
}

impl Exemption {
    pub(crate) fn has_ended(&self, now: Timestamp) -> bool {
        self.end.is_some_and(|end| end <= now)
    }

    fn verdict(&self, file: &FileView<'_>, now: Timestamp) -> Verdict {
        if self.has_ended(now) {
            return Verdict::Eligible;
        }
        match self.when.evaluate(file, now) {
            Truth::True => self.end.map_or(Verdict::Ineligible(Reason::Exempt), Verdict::NotBefore),
            Truth::Unknown => Verdict::Unknown,
            Truth::False => Verdict::Eligible,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proptest::prelude::*;
    use proptest::{collection, option};

    use super::*;
    use crate::condition::{Context, NoAccounts};
    use crate::file::Attributes;

    const NOW: Timestamp = Timestamp(1);
    const COMPARISON: &str = "(not )?((owner|group|project) (==|>) [0-2]|path (under|==) \"(a|ab|\\*|\\*\\*)(/(a|b|\\*)){0,2}\"|name == \"a\")";

    fn exemption(text: &str, end: Option<i64>) -> Exemption {
        let when =
            Condition::parse(text, &Context { mount: Path::new("/m"), accounts: &NoAccounts }).unwrap();
        Exemption { when, end: end.map(Timestamp) }
    }

    fn any_exemption() -> impl Strategy<Value = Exemption> {
        let terms =
            collection::vec(collection::vec(COMPARISON, 1..3).prop_map(|all| all.join(" and ")), 1..3);
        (terms, option::of(0..4_i64)).prop_map(|(terms, end)| exemption(&terms.join(" or "), end))
    }

    proptest! {
        #[test]
        fn the_index_gives_the_verdict_of_testing_each_exemption(
            all in collection::vec(any_exemption(), 0..4),
            (uid, gid, project) in (0..3_u32, 0..3_u32, option::of(0..3_u32)),
            path in option::of("(a|ab|b)(/(a|b)){0,3}"),
        ) {
            let attributes = Attributes { uid, gid, project, ..Attributes::default() };
            let file = FileView::at(path.as_deref().map(str::as_bytes), &attributes, None);
            let expected = all.iter().map(|it| it.verdict(&file, NOW)).min().unwrap_or(Verdict::Eligible);
            prop_assert_eq!(Exemptions::from_iter(all).verdict(&file, NOW), expected);
        }
    }

    #[test]
    fn a_file_is_tested_only_against_the_exemptions_for_its_owner_and_its_directories() {
        let texts = (0..1000).flat_map(|id| [format!("owner == {id}"), format!("path under \"users/{id}\"")]);
        let exemptions: Exemptions = texts.map(|text| exemption(&text, None)).collect();
        let attributes = Attributes { uid: 7, ..Attributes::default() };
        let file = FileView::at(Some(b"users/12/data"), &attributes, None);
        assert_eq!(Vec::from_iter(exemptions.possible_matches(&file)), [14, 25]);
    }
}
