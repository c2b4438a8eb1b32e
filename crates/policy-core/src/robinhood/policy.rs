//! Converts one policy into rules.
//!
//! In robinhood, the first rule whose *class* matches decides about a file, even if its condition is false
//! (`policy_case` in `policy_matching.c`). Each converted condition therefore excludes all earlier classes.
//! Rules with the same request are merged, so that they keep sharing the caps and the order of one run.

use std::collections::BTreeMap;
use std::time::Duration;

use super::actions::{Invocation, Kind, Request};
use super::criteria::{self, Formula};
use super::site::Site;
use super::tree::{Block, Item, Term, at_most_one};
use super::{Failure, Notes, Result, purge, triggers, values, yaml};
use crate::condition::Expression;
use crate::config::MAX_RULES;
use crate::units::format_duration;

const DEFINITION_KEYS: &[&str] =
    &["scope", "status_manager", "status_current", "default_action", "default_lru_sort_attr"];

/// Returns the names of the defined policies in lower case.
pub(super) fn names(file: &Block) -> Vec<String> {
    file.all("define_policy").filter_map(|item| item.id.as_deref()).map(str::to_ascii_lowercase).collect()
}

/// Splits the name of a block such as `lhsm_archive_rules` into its policy and the rest.
pub(super) fn owner<'a>(block: &Item, policies: &'a [String]) -> Option<(&'a str, String)> {
    let name = block.name.to_ascii_lowercase();
    let split = |policy: &'a String| {
        Some((policy.as_str(), name.strip_prefix(policy)?.strip_prefix('_')?.to_owned()))
    };
    policies.iter().filter_map(split).max_by_key(|(policy, _)| policy.len())
}

/// Returns the elements of the YAML list `rules`, or `None` if the policy is defined but not used. Adds
/// the rules that are left out to `failed`.
pub(super) fn convert(
    definition: &Item,
    site: &Site<'_>,
    notes: &mut Notes,
    failed: &mut Vec<Failure>,
) -> Result<Option<String>> {
    let name = definition.id()?;
    let Some(rules) = rules_block(definition, site.file)? else { return Ok(None) };
    at_most_one(site.file.all("define_policy").filter(|other| other.has_id(name)))?;

    let no_parameters = Block { place: definition.place.clone(), items: Vec::new() };
    let policy = Policy {
        site,
        name,
        kind: Kind::of_policy(definition.block()?)?,
        definition: definition.block()?,
        parameters: site.file.block(&format!("{name}_parameters"))?.unwrap_or(&no_parameters),
        rules: rules.block()?,
    };

    // An unknown key could restrict the policy, so it must not be dropped.
    policy.definition.reject_keys_except(DEFINITION_KEYS)?;
    policy.rules.reject_keys_except(&["ignore", "ignore_fileclass", "rule", "policy"])?;
    triggers::check_parameters(policy.parameters, notes)?;

    let yaml = policy.to_yaml(notes)?;
    for rule in policy.rules.items.iter().filter(|item| item.is_any(&["rule", "policy"])) {
        if policy.removes_directories_by_command(rule.block()?)? {
            let cause = rule.place.error("it runs a command");
            failed.push(Failure { policy: format!("{name}'s rule {}", rule.id()?), cause });
        }
    }
    Ok(Some(yaml))
}

/// Returns the block with the rules of a policy. Fails if the policy has a block of an unknown kind.
fn rules_block<'a>(definition: &Item, file: &'a Block) -> Result<Option<&'a Item>> {
    let policies = names(file);
    let mut rules = Vec::new();
    for item in &file.items {
        let Some((_, part)) = owner(item, &policies).filter(|(policy, _)| definition.has_id(policy)) else {
            continue;
        };
        match part.as_str() {
            "rules" | "policies" => rules.push(item),
            "parameters" | "trigger" | "config" => {}
            _ => return Err(item.unsupported()),
        }
    }
    at_most_one(rules.into_iter())
}

struct Policy<'a> {
    site: &'a Site<'a>,
    name: &'a str,
    kind: Kind,
    definition: &'a Block,
    parameters: &'a Block,
    rules: &'a Block,
}

/// A robinhood rule for one of its target classes.
struct Case {
    class: Formula,
    condition: Formula,
    /// The YAML lines that configure the action.
    settings: Vec<String>,
}

/// The conditions of all [`Case`]s that have the same action settings.
struct Group {
    alternatives: Vec<Formula>,
    settings: Vec<String>,
}

impl Policy<'_> {
    fn to_yaml(&self, notes: &mut Notes) -> Result<String> {
        let mut rules = Vec::new();
        for trigger in self.triggers()? {
            self.add_rules(trigger, &mut rules, notes)?;
        }
        if rules.len() > 1 {
            notes.insert(format!(
                "the policy became {} rules, and the `limits` apply to each rule separately",
                rules.len()
            ));
        }

        let mut text = String::new();
        for (number, lines) in (1..).zip(&rules) {
            let name = if rules.len() > 1 { format!("{}-{number}", self.name) } else { self.name.to_owned() };
            text += &format!(
                "\n  - name: {name}\n    action: {}\n    {}\n",
                self.kind.name(),
                lines.join("\n    ")
            );
        }
        Ok(text)
    }

    /// Adds the YAML lines of the rules for one trigger: one rule for each group and watermark.
    ///
    /// A group is the robinhood rules that have the same action settings. A periodic trigger has no
    /// watermark, and gets one rule per group.
    fn add_rules(&self, trigger: &Block, rules: &mut Vec<Vec<String>>, notes: &mut Notes) -> Result<()> {
        let watermarks = triggers::watermarks(trigger, self.kind)?;
        let has_watermark = !watermarks.is_empty();

        // Our rules take the oldest files first. Another order is an error with a watermark, and otherwise a
        // note.
        self.check_sort_order(has_watermark, notes)?;

        // All rules of the trigger share these lines.
        let mut common_lines = yaml::exclusion("unless", &self.ignored_files()?);
        common_lines.extend(triggers::schedule(trigger, self.parameters, self.kind, notes)?);

        let groups = self.group_by_settings(trigger, notes)?;
        let rules_per_group = watermarks.len().max(1);
        if rules.len() + groups.len() * rules_per_group > MAX_RULES {
            return Err(trigger.place.error(format!("the result would have more than {MAX_RULES} rules")));
        }

        for Group { alternatives, settings } in groups {
            let when = Formula::any(alternatives);
            if !has_watermark {
                rules.push([settings.clone(), yaml::when(&when), common_lines.clone()].concat());
            }
            for watermark in &watermarks {
                let when = Formula::all([when.clone(), watermark.file_condition.clone()]);
                let mut lines = [settings.clone(), yaml::when(&when), common_lines.clone()].concat();
                lines.push(watermark.yaml_line.clone());
                rules.push(lines);
            }
        }
        Ok(())
    }

    fn triggers(&self) -> Result<Vec<&Block>> {
        let name = format!("{}_trigger", self.name);
        let triggers = self.site.file.all(&name).map(Item::block).collect::<Result<Vec<_>>>()?;
        match triggers.as_slice() {
            [] => Err(self.rules.place.error(format!(
                "the policy has no trigger, but converted rules run automatically; to allow automatic \
                 runs, add `{name} {{ trigger_on = periodic; check_interval = 1h; }}`"
            ))),
            [_, second, ..] if self.kind != Kind::Release => {
                Err(second.place.error("only a release policy can have several triggers"))
            }
            _ => Ok(triggers),
        }
    }

    /// Compares robinhood's sort order with ours. With a watermark, the order decides which files are
    /// released. Without a watermark, it only decides how soon the rule takes each file.
    fn check_sort_order(&self, has_watermark: bool, notes: &mut Notes) -> Result<()> {
        let order = match self.parameters.optional("lru_sort_attr")? {
            Some(order) => order,
            None => self.definition.required("default_lru_sort_attr")?,
        };
        let (attribute, direction) = order.value_and_arguments()?;
        let is_ours = match (attribute.to_ascii_lowercase().as_str(), self.kind) {
            ("none", _)
            | ("last_mod", Kind::Archive | Kind::PurgeDirectories)
            | ("rm_time", Kind::Remove) => true,
            ("last_access", Kind::Release | Kind::PurgeFiles) => !self.site.last_access_only_atime,
            _ => false,
        };
        if !is_ours || direction.iter().any(|direction| !direction.eq_ignore_ascii_case("asc")) {
            if has_watermark {
                return Err(order
                    .place
                    .error("files can be released or purged only in the order of their last read or write"));
            }
            notes.insert(format!("the order by `{attribute}` was dropped; the oldest files come first"));
        }
        Ok(())
    }

    fn translate(&self, expression: &Expression<Term>) -> Result<Formula> {
        criteria::translate(expression, self.kind, self.site)
    }

    fn class(&self, reference: &Item) -> Result<(&Item, Formula)> {
        let class = self.site.classes.get(reference.text()?, &reference.place)?;
        Ok((class, self.translate(&self.site.classes.definition(class)?)?))
    }

    /// Returns the files that are out of scope or ignored.
    fn ignored_files(&self) -> Result<Formula> {
        let mut ignored = vec![!self.translate(&expression_or(self.definition.required("scope")?, "all")?)?];
        let takes_directories = self.kind == Kind::PurgeDirectories;
        for ignore in self.rules.all("ignore") {
            // A limit on the depth becomes `keep_levels`.
            if !takes_directories || purge::kept_levels(ignore.expression()?).is_none() {
                ignored.push(self.translate(ignore.expression()?)?);
            }
        }
        // `Ignore` in `FS_Scan` becomes `exclude`. `exclude` protects the entries of an ignored directory,
        // but not always the directory itself. A policy that acts on directories therefore repeats the
        // condition.
        if takes_directories && let Some(scan) = self.site.file.block("FS_Scan")? {
            for ignore in scan.all("Ignore") {
                ignored.push(self.translate(ignore.expression()?)?);
            }
        }
        for reference in self.rules.all("ignore_fileclass") {
            ignored.push(self.class(reference)?.1);
        }
        Ok(Formula::any(ignored))
    }

    /// Turns robinhood's ordered rules into conditions that exclude each other, grouped by their action's
    /// settings.
    ///
    /// In robinhood, the first rule whose file class matches decides about a file, even if its condition is
    /// false. Each result therefore requires that the file is in no earlier class.
    fn group_by_settings(&self, trigger: &Block, notes: &mut Notes) -> Result<Vec<Group>> {
        // The default rule applies last, wherever it stands in the file.
        let mut rules: Vec<_> =
            self.rules.items.iter().filter(|item| item.is_any(&["rule", "policy"])).collect();
        rules.sort_by_key(|rule| rule.has_id("default"));
        let mut cases = Vec::new();
        for rule in rules {
            cases.extend(self.cases_of_rule(rule, trigger, notes)?);
        }

        let mut groups: Vec<Group> = Vec::new();
        let mut in_no_earlier_class = Formula::Constant(true);
        // Neighboring cases that differ only in their class share one condition, which keeps the result
        // short.
        for similar_cases in cases.chunk_by(|a, b| a.condition == b.condition && a.settings == b.settings) {
            let Case { condition, settings, .. } = &similar_cases[0];
            let class = Formula::any(similar_cases.iter().map(|case| case.class.clone()));
            // Each condition repeats all earlier classes, so fail if the result grows too large.
            self.site.classes.charge_size_budget(in_no_earlier_class.leaves().len(), &self.rules.place)?;
            let selected = Formula::all([class.clone(), condition.clone(), in_no_earlier_class.clone()]);
            in_no_earlier_class = Formula::all([in_no_earlier_class, !class]);

            match groups.iter_mut().find(|group| group.settings == *settings) {
                Some(group) => group.alternatives.push(selected),
                // No file can match, so this needs no rule.
                None if selected == Formula::Constant(false) => {}
                None => groups.push(Group { alternatives: vec![selected], settings: settings.clone() }),
            }
        }

        if groups.is_empty() {
            return Err(self.rules.place.error(match self.kind {
                Kind::PurgeDirectories => "none of its rules removes empty directories with `common.rmdir`",
                _ => "none of its rules can match a regular file",
            }));
        }
        Ok(groups)
    }

    /// Returns one case for each target class of a rule, because a class can have its own action parameters.
    /// The default rule has no class, and gets one case for all files.
    ///
    /// A case has a file class, the condition for the files of that class, and the YAML lines of the action's
    /// settings.
    fn cases_of_rule(&self, rule: &Item, trigger: &Block, notes: &mut Notes) -> Result<Vec<Case>> {
        let block = rule.block()?;
        let policy_params_key = format!("{}_action_params", self.name);
        block.reject_keys_except(&[
            "target_fileclass",
            "condition",
            "action",
            "action_params",
            &policy_params_key,
        ])?;

        // A command can delete whole trees, which no purge rule does. Later rules must still skip the file
        // classes of the rule with that command.
        if self.removes_directories_by_command(block)? {
            let classes = self.target_classes(rule)?.into_iter();
            let condition = Formula::Constant(false);
            let case = |(_, class)| Case { class, condition: condition.clone(), settings: Vec::new() };
            return Ok(classes.map(case).collect());
        }

        // In a remove policy, `rm_time > AGE` becomes the rule's grace period. In a purge policy, a condition
        // such as `last_mod > AGE` also becomes a setting of the rule.
        let (condition, age) = self.split_off_age(block.required("condition")?)?;
        let action = self.action(block)?;

        let mut cases = Vec::new();
        for (class_block, class) in self.target_classes(rule)? {
            // The policy, the trigger, the rule and the class can each set parameters. The later ones
            // override.
            let mut levels = vec![self.parameters, trigger, block];
            levels.extend(class_block.map(Item::block).transpose()?);
            let parameters = action_parameters(&levels, &policy_params_key)?;
            self.site.classes.charge_size_budget(condition.leaves().len() + parameters.len(), &rule.place)?;

            // Work out the request that robinhood would send for a file of this class.
            let class_name = class_block.map(Item::id).transpose()?;
            let invocation = Invocation {
                action,
                parameters,
                mount: self.site.mount,
                rule: rule.id()?,
                class: class_name,
            };
            let request = invocation.request(self.kind)?;

            let (condition, settings) = match self.kind {
                Kind::Archive => (condition.clone(), archive_settings(&request, notes)),
                // A release reaches no mover, so its parameters have no effect.
                Kind::Release => (condition.clone(), Vec::new()),
                Kind::Remove => (
                    remove_condition(condition.clone(), &request, rule)?,
                    vec![format!("grace: {}", format_duration(age))],
                ),
                Kind::PurgeFiles | Kind::PurgeDirectories => {
                    (condition.clone(), purge::settings(self.kind, age, rule, self.rules, notes)?)
                }
            };
            cases.push(Case { class, condition, settings });
        }
        Ok(cases)
    }

    fn removes_directories_by_command(&self, rule: &Block) -> Result<bool> {
        Ok(self.kind == Kind::PurgeDirectories && self.action(rule)?.value_and_arguments()?.0 == "cmd")
    }

    /// The action of a rule overrides that of the policy's parameters, which overrides the default.
    fn action<'b>(&'b self, rule: &'b Block) -> Result<&'b Item> {
        match rule.optional("action")?.or(self.parameters.optional("action")?) {
            Some(action) => Ok(action),
            None => self.definition.required("default_action"),
        }
    }

    /// Returns each target class with its definition. The default rule has no class.
    fn target_classes(&self, rule: &Item) -> Result<Vec<(Option<&Item>, Formula)>> {
        let mut targets = Vec::new();
        for reference in rule.block()?.all("target_fileclass") {
            let (class, definition) = self.class(reference)?;
            targets.push((Some(class), definition));
        }
        match (rule.has_id("default"), targets.is_empty()) {
            (true, true) => Ok(vec![(None, Formula::Constant(true))]),
            (false, false) => Ok(targets),
            (true, false) => Err(rule.place.error("the default rule cannot have a `target_fileclass`")),
            (false, true) => Err(rule.place.error("`target_fileclass` is missing")),
        }
    }

    /// Returns a rule's condition without its lower bounds on the [`purge::age_criteria`], and the highest
    /// bound.
    fn split_off_age(&self, condition: &Item) -> Result<(Formula, Duration)> {
        let criteria = purge::age_criteria(self.kind);
        let mut highest = Duration::ZERO;
        let mut others = Vec::new();
        for requirement in expression_or(condition, "true")?.requirements() {
            if !criteria.is_empty()
                && let Expression::Leaf(term) = requirement
                && let (name, ">" | ">=", value) = criteria::comparison(term)?
                && criteria.contains(&name.as_str())
                && let Some(age) = values::duration(value)
            {
                highest = highest.max(age);
            } else {
                others.push(self.translate(requirement)?);
            }
        }
        Ok((Formula::all(others), highest))
    }
}

/// Reads a condition in braces, or the value that stands for all files.
fn expression_or(item: &Item, all_files: &str) -> Result<Expression<Term>> {
    match item.text() {
        Ok(text) if text.eq_ignore_ascii_case(all_files) => Ok(Expression::Constant(true)),
        _ => item.expression().cloned(),
    }
}

/// With a fixed archive id, robinhood leaves the copies in other archives alone.
fn remove_condition(condition: Formula, request: &Request, rule: &Item) -> Result<Formula> {
    if !request.hints.is_empty() {
        return Err(rule.place.error("remove requests cannot carry parameters"));
    }
    if request.archive_id == 0 {
        return Ok(condition);
    }
    Ok(Formula::all([condition, Formula::Leaf(format!("archive_id == {}", request.archive_id))]))
}

fn archive_settings(request: &Request, notes: &mut Notes) -> Vec<String> {
    notes.insert(
        "`quiet: 1min` was added only so that files are not archived while they are written; for a longer \
         delay, raise `quiet` rather than testing `last_modified`"
            .to_owned(),
    );
    let mut lines = vec!["quiet: 1min".to_owned()];
    if request.archive_id != 0 {
        lines.push(format!("archive_id: {}", request.archive_id));
    }
    if !request.hints.is_empty() {
        lines.push(format!("hints: {}", yaml::scalar(&request.hints)));
    }
    if request.hints.contains("{name}") || request.hints.contains("{path}") {
        notes.insert(
            "names and paths in hints are percent-encoded; check that the mover accepts this".to_owned(),
        );
    }
    lines
}

/// Later levels override earlier ones (`build_action_params` in `policy_run.c`).
fn action_parameters<'a>(levels: &[&'a Block], own_name: &str) -> Result<BTreeMap<&'a str, &'a str>> {
    let mut parameters = BTreeMap::new();
    let items = levels.iter().flat_map(|level| &level.items);
    for list in items.filter(|item| item.is_any(&["action_params", own_name])) {
        for parameter in &list.block()?.items {
            parameters.insert(parameter.name.as_str(), parameter.text()?);
        }
    }
    Ok(parameters)
}
