//! The records of open and past incidents, which are stored in `incidents.json`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{AlertGroup, Incident, Incidents};
use crate::alerts::{Alert, Fault, Severity, Step};
use crate::events::Subsystem;
use crate::url::Url;

const MAX_PAST_INCIDENTS: usize = 500;
/// Maximum number of steps in a timeline. If there are more, steps from the middle are omitted.
pub(super) const MAX_STEPS: usize = 60;
/// Maximum number of targets that a record names.
const MAX_TARGETS: usize = 64;
/// A cause that returns within this time continues its incident. This covers a fault that flaps, and the
/// rules that need several readings after a restart of the web UI.
const REOPEN_SECONDS: u64 = 180;

#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
pub(crate) struct IncidentId(pub u64);

impl fmt::Display for IncidentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The alert at the root of an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cause {
    /// [`Alert::incident_key`].
    identity: String,
    pub fault: Fault,
    #[serde(rename = "part")]
    pub subsystem: Subsystem,
    pub subject: String,
    pub text: String,
    pub page: String,
    pub server: Option<String>,
}

impl From<&Alert> for Cause {
    fn from(alert: &Alert) -> Self {
        Self {
            identity: alert.incident_key.clone(),
            fault: alert.kind,
            subsystem: alert.subsystem,
            subject: alert.subject.clone(),
            text: alert.text.clone(),
            page: alert.page.to_string(),
            server: alert.servers.first().cloned(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IncidentRecord {
    pub id: IncidentId,
    /// The most fundamental cause that has been found, by the order of [`Fault`]. It is kept after its alert
    /// has cleared, while its effects continue.
    pub cause: Cause,
    /// The highest severity so far.
    pub severity: Severity,
    pub began: u64,
    pub ended: Option<u64>,
    pub file_systems: BTreeSet<String>,
    pub targets: BTreeSet<String>,
    /// Oldest first.
    pub timeline: Vec<Step>,
    /// For each open alert's identity, the timeline entry to add when it clears.
    open_alerts: BTreeMap<String, Option<String>>,
}

impl IncidentRecord {
    fn new(id: IncidentId, cause: &Alert) -> Self {
        Self {
            id,
            cause: cause.into(),
            severity: cause.severity,
            began: cause.since(),
            ended: None,
            file_systems: BTreeSet::new(),
            targets: BTreeSet::new(),
            timeline: Vec::new(),
            open_alerts: BTreeMap::new(),
        }
    }

    pub(crate) fn url(&self) -> Url {
        Url::new("/incident").with("id", self.id)
    }

    /// Returns whether the incident involves the file system, server or target with this name.
    pub(crate) fn involves(&self, name: &str) -> bool {
        self.cause.server.as_deref() == Some(name)
            || self.file_systems.contains(name)
            || self.targets.contains(name)
    }

    /// Updates the record with the alerts that the incident currently has.
    fn add_alerts(&mut self, group: &AlertGroup) {
        self.ended = None;
        // Smaller values win here: the worst severity sorts first, and a cause sorts before its effects.
        self.severity = self.severity.min(group.severity());
        self.began = self.began.min(group.cause.since());
        if group.cause.kind <= self.cause.fault {
            self.cause = (&group.cause).into();
        }

        for alert in group.iter() {
            self.file_systems.extend(alert.file_systems.iter().cloned());
            let free_entries = MAX_TARGETS.saturating_sub(self.targets.len());
            self.targets.extend(alert.targets.iter().take(free_entries).cloned());

            self.add_new_steps(&alert.steps);
            if !self.open_alerts.contains_key(&alert.incident_key) {
                self.open_alert(alert, &group.cause);
            }
        }
    }

    /// Adds the steps that are not in the timeline yet. An alert reports all its steps again at each update.
    fn add_new_steps(&mut self, steps: &[Step]) {
        for step in steps {
            let is_new = self.timeline.iter().all(|known| known.text != step.text);
            if is_new && self.timeline.len() < MAX_STEPS {
                self.timeline.push(step.clone());
            }
        }
    }

    /// Notes that an alert has joined the incident, and prepares the timeline entry for its end.
    fn open_alert(&mut self, alert: &Alert, cause: &Alert) {
        let raised_text = match alert.steps.first() {
            Some(first) => Some(first.text.clone()),
            // The timeline entries of the cause already describe its effects, so this alert adds none.
            None if !cause.steps.is_empty() => None,
            None => {
                self.timeline.push(Step { at: alert.since(), text: alert.headline() });
                Some(alert.headline())
            }
        };
        self.open_alerts
            .insert(alert.incident_key.clone(), raised_text.map(|text| format!("Cleared: {text}")));
    }

    /// Forgets the alerts that are no longer in this incident. `owners` has the incident of each open alert.
    fn remove_alerts(&mut self, owners: &HashMap<&str, IncidentId>, now: u64) {
        let mut successors: BTreeSet<IncidentId> = BTreeSet::new();
        self.open_alerts.retain(|identity, cleared| {
            match owners.get(identity.as_str()) {
                Some(owner) if *owner == self.id => return true,
                Some(owner) => successors.extend([owner]),
                None => self.timeline.extend(cleared.take().map(|text| Step { at: now, text })),
            }
            false
        });
        self.timeline.extend(
            successors.iter().map(|id| Step { at: now, text: format!("Continued in incident {id}") }),
        );
        if self.open_alerts.is_empty() {
            self.ended = Some(now);
        }
    }

    fn sort_and_limit_timeline(&mut self) {
        self.timeline.sort_by_key(|step| step.at);
        if self.timeline.len() > MAX_STEPS {
            let omitted = MAX_STEPS / 2 - 1..self.timeline.len() - MAX_STEPS / 2;
            let note = Step {
                at: self.timeline[omitted.start].at,
                text: "Further timeline entries are omitted".to_owned(),
            };
            self.timeline.splice(omitted, [note]);
        }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct IncidentJournal {
    last_id: IncidentId,
    records: BTreeMap<IncidentId, Arc<IncidentRecord>>,
}

impl IncidentJournal {
    /// Assigns each group to an incident. Incidents end only if `is_complete`, which means that all sources
    /// have been polled.
    pub(crate) fn update(&mut self, groups: Vec<AlertGroup>, is_complete: bool, now: u64) -> Incidents {
        let ids = self.identify(&groups, now);
        let mut owners = HashMap::new();
        for (id, group) in ids.iter().zip(&groups) {
            let record =
                self.records.entry(*id).or_insert_with(|| IncidentRecord::new(*id, &group.cause).into());
            Arc::make_mut(record).add_alerts(group);
            owners.extend(group.iter().map(|alert| (alert.incident_key.as_str(), *id)));
        }
        for record in self.records.values_mut().filter(|record| record.ended.is_none()).map(Arc::make_mut) {
            if is_complete {
                record.remove_alerts(&owners, now);
            }
            record.sort_and_limit_timeline();
        }
        self.forget_oldest();
        let open =
            ids.iter().zip(groups).map(|(id, alerts)| Incident { record: self.records[id].clone(), alerts });
        Incidents { open: open.collect(), records: self.records.values().cloned().collect() }
    }

    /// Returns whether the number of incidents, or the timeline or end time of any incident, differs from
    /// `earlier`. The texts of alerts are not compared. The numbers in them change with every reading, which
    /// is no reason to write the file.
    pub(crate) fn has_new_steps(&self, earlier: &Incidents) -> bool {
        self.records.len() != earlier.records.len()
            || self.records.values().zip(&earlier.records).any(|(record, earlier)| {
                !Arc::ptr_eq(record, earlier)
                    && (&record.timeline, record.ended) != (&earlier.timeline, earlier.ended)
            })
    }

    /// Returns an incident id for each group. A group gets the id of an incident with which it shares an
    /// alert, or else a new id.
    fn identify(&mut self, groups: &[AlertGroup], now: u64) -> Vec<IncidentId> {
        let mut known = HashMap::new();
        let mut outages_by_target = HashMap::new();
        for record in self.records.values() {
            if record.ended.is_some_and(|ended| now < ended.saturating_add(REOPEN_SECONDS)) {
                known.entry(&record.cause.identity).or_insert(record.id);
                if matches!(record.cause.fault, Fault::ServerDown | Fault::ObserverSilent | Fault::TargetDown)
                {
                    outages_by_target.extend(record.targets.iter().map(|target| (target, record.id)));
                }
            }
            known.extend(record.open_alerts.keys().map(|identity| (identity, record.id)));
        }
        // If an incident splits, the group with the more fundamental cause keeps the id. More fundamental
        // causes come earlier in the enum `Fault`, so they sort first.
        let mut order: Vec<usize> = (0..groups.len()).collect();
        order.sort_by_key(|index| groups[*index].cause.kind);
        let mut ids = vec![IncidentId::default(); groups.len()];
        let mut taken = BTreeSet::new();
        for index in order {
            let group = &groups[index];
            let sharing_an_alert = group.iter().filter_map(|alert| known.get(&alert.incident_key));
            // A target's recovery continues the incident of its outage. The two share no alert, because the
            // outage's alert has already cleared when the recovery is first reported.
            let recoveries = group.iter().filter(|alert| alert.kind == Fault::Recovery);
            let just_ended = recoveries.filter_map(|alert| outages_by_target.get(&alert.subject));

            let mut candidates = sharing_an_alert.chain(just_ended).copied();
            ids[index] = candidates.find(|id| taken.insert(*id)).unwrap_or_else(|| {
                self.last_id.0 += 1;
                self.last_id
            });
        }
        ids
    }

    fn forget_oldest(&mut self) {
        let mut past: Vec<_> =
            self.records.values().filter_map(|record| Some((record.ended?, record.id))).collect();
        past.sort_unstable();
        for (_, id) in past.iter().rev().skip(MAX_PAST_INCIDENTS) {
            self.records.remove(id);
        }
    }
}
