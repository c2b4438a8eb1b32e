//! Reads the keys of a purge rule, and warns about its settings.

use std::time::Duration;

use coordinatool_base::config::value::parse_switch;
use coordinatool_base::duration::{may_mean_months, span};
use coordinatool_policy_api::time::Timestamp;
use coordinatool_yaml::{Field, Reader};

use super::Config;
use super::error::InvalidValue;
use super::rules::parse_interval;
use super::settings::parse_path;
use crate::condition::{Condition, Context, ParseError, ambiguous_ages};
use crate::policy::{Policy, Watermark};
use crate::purge::{Exemption, InodeLevel, InodeWatermark, Notify, Purge};
use crate::units::{DAY, parse_number, parse_percent};

pub(super) const KEYS: &[&str] = &[
    "age",
    "ignore_atime",
    "ignore_ctime",
    "notice",
    "quarantine",
    "empty_directories",
    "keep_levels",
    "watermark",
    "inode_watermark",
    "exemptions",
    "notify",
];
pub(super) const EXEMPTION_KEYS: &[&str] = &["when", "until"];
pub(super) const NOTIFY_KEYS: &[&str] = &["mail", "from", "sendmail", "webhook_file", "program"];

const DEFAULT_NOTICE: Duration = DAY.saturating_mul(7);
/// Keeps directories such as `users/alice`.
const DEFAULT_KEEP_LEVELS: usize = 2;
const MAX_KEEP_LEVELS: usize = 100;
const DEFAULT_SENDMAIL: &str = "/usr/sbin/sendmail";
/// A day ends in the last time zone this long after its start in UTC.
const DAY_IN_ALL_ZONES: Duration = Duration::from_secs(36 * 3600);

/// Each invalid value is recorded as an error of the file, so the result need not be valid.
pub(super) fn read(
    reader: &mut Reader,
    rule: &Field<'_>,
    watermark: Option<Watermark>,
    context: &Context<'_>,
) -> Purge {
    if !rule.has("empty_directories") {
        reader.required(rule, "age", "the time for which a file must have been unused, such as 60d");
    }
    for (key, needed) in [
        ("ignore_atime", "age"),
        ("ignore_ctime", "age"),
        ("notice", "age"),
        ("quarantine", "age"),
        ("notify", "age"),
        ("keep_levels", "empty_directories"),
    ] {
        if let Some(field) = rule.find(key)
            && !rule.has(needed)
        {
            reader.error(&field.at, format!("this key has no effect without `{needed}`"));
        }
    }

    let exemptions = reader.list(&rule.get("exemptions")).unwrap_or_default();
    let keep_levels = reader.optional(rule, "keep_levels", |text| parse_number(text, 1..=MAX_KEEP_LEVELS));
    Purge {
        age: reader.optional(rule, "age", parse_period),
        ignore_atime: reader.optional(rule, "ignore_atime", parse_switch).unwrap_or(false),
        ignore_ctime: reader.optional(rule, "ignore_ctime", parse_switch).unwrap_or(false),
        notice: reader.optional(rule, "notice", parse_period).unwrap_or(DEFAULT_NOTICE),
        quarantine: reader.optional(rule, "quarantine", parse_period).unwrap_or_default(),
        empty_directories: reader.optional(rule, "empty_directories", parse_period),
        keep_levels: keep_levels.unwrap_or(DEFAULT_KEEP_LEVELS),
        watermark,
        inode_watermark: inode_watermark(reader, rule.get("inode_watermark")),
        exemptions: exemptions.into_iter().filter_map(|field| exemption(reader, field, context)).collect(),
        notify: notify(reader, rule.get("notify")),
    }
}

/// Six minutes in place of six months would purge nearly every file, so `6m` is an error.
pub(super) fn parse_period(text: &str) -> Result<Duration, InvalidValue> {
    let period = parse_interval(text)?;
    if may_mean_months(text) {
        return Err(InvalidValue::AmbiguousPeriod(text.to_owned()));
    }
    Ok(period)
}

/// Parses a condition of a purge rule, in which `6m` is an error as in [`parse_period`].
pub(super) fn parse_condition(text: &str, context: &Context<'_>) -> Result<Condition, ParseError> {
    let condition = Condition::parse(text, context)?;
    match ambiguous_ages(text).first() {
        Some(age) => Err(ParseError::AmbiguousAge((*age).to_owned())),
        None => Ok(condition),
    }
}

fn inode_watermark(reader: &mut Reader, field: Field<'_>) -> Option<InodeWatermark> {
    let field = reader.mapping_with_keys(field, &["high", "low"])?;
    let high = reader.required(
        &field,
        "high",
        "the inodes in use at which the rule starts, such as 85% or 100000000",
    );
    let low = reader.required(&field, "low", "the inodes in use at which the rule stops");
    let high = reader.parsed(&high, parse_inode_level);
    let low = reader.parsed(&low, parse_inode_level);

    match (high?, low?) {
        (InodeLevel::Percent(high), InodeLevel::Percent(low)) if low <= high => {}
        (InodeLevel::Count(high), InodeLevel::Count(low)) if low <= high => {}
        _ => reader.error(&field.at, "`low` must have the same unit as `high`, and must not be above it"),
    }
    Some(InodeWatermark { high: high?, low: low? })
}

fn parse_inode_level(text: &str) -> Result<InodeLevel, InvalidValue> {
    if text.ends_with('%') {
        return Ok(InodeLevel::Percent(parse_percent(text)?));
    }
    Ok(InodeLevel::Count(parse_number(text, 0..=u64::MAX)?))
}

fn exemption(reader: &mut Reader, field: Field<'_>, context: &Context<'_>) -> Option<Exemption> {
    let field = reader.mapping_with_keys(field, EXEMPTION_KEYS)?;
    let end = reader.optional(&field, "until", |text| {
        start_of_day(text).ok_or_else(|| InvalidValue::Date(text.to_owned()))
    });
    let when = reader.required(&field, "when", "the condition for the exempt files");
    let when = reader.parsed(&when, |text| parse_condition(text, context))?;
    Some(Exemption { when, end: end.map(|start| start.plus(DAY_IN_ALL_ZONES)) })
}

/// Parses `YYYY-MM-DD` as a day in UTC.
fn start_of_day(text: &str) -> Option<Timestamp> {
    let mut numbers = text.splitn(3, '-');
    let year = parse_number(numbers.next()?, 1970..=9999).ok()?;
    let month = parse_number(numbers.next()?, 1..=12).ok()?;
    let day = parse_number(numbers.next()?, 1..=days_in_month(year, month)).ok()?;

    let earlier_months = (1970..=year).flat_map(|year| (1..=12).map(move |month| (year, month)));
    let earlier_months = earlier_months.take_while(|earlier| *earlier < (year, month));
    let days: u32 = earlier_months.map(|(year, month)| days_in_month(year, month)).sum();
    Some(Timestamp(0).plus(DAY * (days + day - 1)))
}

fn days_in_month(year: u32, month: u32) -> u32 {
    let is_leap_year = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    match month {
        2 => 28 + u32::from(is_leap_year),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

fn notify(reader: &mut Reader, field: Field<'_>) -> Option<Notify> {
    let field = reader.mapping_with_keys(field, NOTIFY_KEYS)?;
    if ["mail", "webhook_file", "program"].into_iter().filter(|key| field.has(key)).count() != 1 {
        reader.error(&field.at, "set exactly one of `mail`, `webhook_file` and `program`");
    }
    if !field.has("mail") && (field.has("from") || field.has("sendmail")) {
        reader.error(&field.at, "`from` and `sendmail` have no effect without `mail`");
    }

    if field.has("webhook_file") {
        return Some(Notify::Webhook {
            url_file: reader.optional(&field, "webhook_file", parse_path_as_text)?,
        });
    }
    if field.has("program") {
        return Some(Notify::Program { path: reader.optional(&field, "program", parse_path_as_text)? });
    }
    Some(Notify::Mail {
        from: reader.optional(&field, "from", parse_header),
        sendmail: reader
            .optional(&field, "sendmail", parse_path_as_text)
            .unwrap_or_else(|| DEFAULT_SENDMAIL.to_owned()),
        to: reader.optional(&field, "mail", parse_recipient)?,
    })
}

fn parse_path_as_text(text: &str) -> Result<String, InvalidValue> {
    Ok(parse_path(text)?.to_string_lossy().into_owned())
}

fn parse_header(text: &str) -> Result<String, InvalidValue> {
    if text.contains(char::is_control) { Err(InvalidValue::MailAddress) } else { Ok(text.to_owned()) }
}

fn parse_recipient(text: &str) -> Result<String, InvalidValue> {
    if text.contains(Notify::USER) { parse_header(text) } else { Err(InvalidValue::MailAddress) }
}

pub(super) fn longest_quarantine(policy: &Policy) -> Duration {
    policy.purge_rules().map(|(_, purge)| purge.quarantine).max().unwrap_or_default()
}

pub(super) fn warnings(config: &Config, purge: &Purge) -> Vec<String> {
    let mut messages = Vec::new();
    if let Some(age) = purge.age
        && age < 2 * DAY
    {
        messages.push(format!(
            "files that are in use can be purged after {}, because a client with the mount option `relatime` \
             records only one read per day",
            span(age)
        ));
    }
    if purge.age.is_some() && purge.notice < DAY {
        messages.push(format!("owners have only {} to react to their lists", span(purge.notice)));
    }
    if config.keep_deleted < purge.quarantine {
        messages.push("undelete finds a file in the quarantine only for the time `keep_deleted`".to_owned());
    }
    messages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{self, NoAccounts, Parsed, Problem};

    fn parse(keys: &str) -> Result<Parsed, Vec<Problem>> {
        let text = format!("mount: /m\nchangelog_user: none\nrules: [{{name: a, action: purge, {keys}}}]");
        config::parse(&text, &NoAccounts)
    }

    fn definition(keys: &str) -> String {
        let policy = parse(keys).unwrap().config.policy;
        policy.definition(&policy.rules[0])
    }

    #[test]
    fn dates_follow_the_calendar() {
        for (text, days) in [("1970-01-01", 0), ("2000-03-01", 11_017), ("2028-02-29", 21_243)] {
            assert_eq!(start_of_day(text), Some(Timestamp(days * 86_400)), "{text}");
        }
        for text in ["2027-02-29", "2100-02-29", "2027-13-01", "27-01-01", "2027-01", "2027-01-01 10:00"] {
            assert_eq!(start_of_day(text), None, "{text}");
        }
    }

    #[test]
    fn a_rule_that_could_delete_more_than_intended_is_rejected() {
        for keys in [
            "when: size > 0",
            "age: 6m",
            "age: 60d, when: last_access > 6m",
            "age: 60d, unless: [size > 1m, last_modified < 6m]",
            "age: 60d, exemptions: [{when: last_access < 6m}]",
            "age: 0",
            "age: 60d, notice: 0",
            "age: 60d, quarantine: 1m",
            "age: 60d, empty_directories: 1d, keep_levels: 0",
            "age: 60d, exemptions: [{until: 2027-01-01}]",
            "age: 60d, exemptions: [{when: owner == 1, until: 01.01.2027}]",
            "age: 60d, exemptions: owner == 1",
            "age: 60d, inode_watermark: {high: 80%, low: 70}",
            "age: 60d, inode_watermark: {high: 80, low: 90}",
            "age: 60d, notify: {mail: root}",
            "age: 60d, notify: {}",
            "empty_directories: 1d, quarantine: 1d",
        ] {
            assert!(parse(keys).is_err(), "{keys}");
        }
    }

    #[test]
    fn only_exemptions_and_notifications_can_change_without_a_new_approval() {
        let approved = definition("age: 60d");
        assert_eq!(
            definition("age: 60d, exemptions: [{when: owner == 1}], notify: {mail: '{user}'}"),
            approved
        );
        for key in [
            "ignore_ctime: true",
            "notice: 6d",
            "quarantine: 1d",
            "empty_directories: 1d",
            "watermark: {high: 80%, low: 70%}",
            "inode_watermark: {high: 80%, low: 70%}",
        ] {
            assert_ne!(definition(&format!("age: 60d, {key}")), approved, "{key}");
        }
        assert_ne!(definition("age: 59d"), approved);
    }

    #[test]
    fn the_records_of_deleted_files_outlast_the_quarantine() {
        let parsed = parse("age: 60d, quarantine: 90d").unwrap();
        assert!(parsed.config.keep_deleted > 90 * DAY);
        assert_eq!(parsed.warnings, []);
    }
}
