//! What jobs have asked agents, and what these have said.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::file_system::device::Survey;
use coordinatool_ha_model::file_system::format::{Condition, Format};
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::jobs::task::{Printed, Query};

use super::Halt;
use crate::engine::machine::Engine;
use crate::engine::parts::operations::Asker;

/// What a host is asked about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Survey,
    /// The device with this serial.
    Device(String),
    /// What `lctl` prints with these arguments.
    Lctl(Vec<String>),
}

#[derive(Debug, Clone)]
enum Answer {
    Survey(Arc<Survey>),
    Condition(Condition),
    Printed(Arc<Printed>),
    Failed(String),
}

#[derive(Debug, Default)]
struct Entry {
    /// When the query was given that has no answer yet.
    pending: Option<Mono>,
    /// The last answer, with when it was asked for and when it came.
    told: Option<(Answer, Mono, Mono)>,
}

/// All answers, while a command goes on.
#[derive(Debug, Default)]
pub(super) struct Answers {
    hosts: BTreeMap<HostId, BTreeMap<Topic, Entry>>,
    /// When the last survey of each host was asked for that it has answered, on whatever connection.
    surveyed: BTreeMap<HostId, Mono>,
    /// The hosts that have told of each serial.
    seen_by: BTreeMap<String, BTreeSet<HostId>>,
}

impl Answers {
    /// Whether a host has answered a survey that was requested at `since` or later.
    pub(super) fn was_surveyed(&self, host: &HostId, since: Mono) -> bool {
        self.surveyed.get(host).is_some_and(|asked| *asked >= since)
    }

    /// The hosts that have reported a device with this serial.
    pub(super) fn hosts_seeing(&self, serial: &str) -> BTreeSet<HostId> {
        self.seen_by.get(serial).cloned().unwrap_or_default()
    }

    /// What a host has said on a connection that is gone proves nothing.
    pub(super) fn outdate(&mut self, host: &HostId) {
        self.hosts.remove(host);
    }

    /// Other targets may be wanted on the devices.
    pub(super) fn forget_conditions(&mut self) {
        self.hosts.values_mut().for_each(|all| all.retain(|topic, _| !matches!(topic, Topic::Device(_))));
    }
}

/// Which answers will do.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fresh {
    /// They were asked for since then.
    pub(super) since: Mono,
    /// They are no older than this.
    pub(super) age: Duration,
}

impl Engine {
    pub(super) fn survey(&mut self, now: Now, host: &HostId, fresh: Fresh) -> Result<Arc<Survey>, Halt> {
        match self.answer(now, host, Topic::Survey, &Query::Survey { signatures: false }, fresh)? {
            Some(Answer::Survey(survey)) => Ok(survey),
            _ => Err(Halt::Waits(format!("{host} is asked for its devices"))),
        }
    }

    pub(super) fn condition(
        &mut self,
        now: Now,
        host: &HostId,
        format: &Format,
        since: Mono,
    ) -> Result<Condition, Halt> {
        let (topic, fresh) =
            (Topic::Device(format.device.serial.clone()), Fresh { since, age: Duration::MAX });
        match self.answer(now, host, topic, &Query::Examine(format.clone()), fresh)? {
            Some(Answer::Condition(condition)) => Ok(condition),
            _ => Err(Halt::Waits(format!("{host} looks at {}", format.device.path))),
        }
    }

    /// What `lctl` prints, once it succeeds.
    pub(super) fn lctl(
        &mut self,
        now: Now,
        host: &HostId,
        arguments: Vec<String>,
        fresh: Fresh,
    ) -> Result<Arc<Printed>, Halt> {
        match self.answer(
            now,
            host,
            Topic::Lctl(arguments.clone()),
            &Query::Lctl(arguments.clone()),
            fresh,
        )? {
            Some(Answer::Printed(printed)) => Ok(printed),
            _ => Err(Halt::Waits(format!("on {host}: lctl {}", arguments.join(" ")))),
        }
    }

    /// An answer that will do. Without one the host is asked, unless it is already.
    fn answer(
        &mut self,
        now: Now,
        host: &HostId,
        topic: Topic,
        query: &Query,
        fresh: Fresh,
    ) -> Result<Option<Answer>, Halt> {
        if let Some(why) = self.view().takes_no_tasks(host) {
            return Err(Halt::Waits(why));
        }
        let pause = self.config.settings.heartbeat_interval;
        let entry =
            self.jobs.answers.hosts.entry(host.clone()).or_default().entry(topic.clone()).or_default();
        let (failure, asks) = match &entry.told {
            Some((Answer::Failed(why), _, told)) => (Some(why.clone()), now.mono.since(*told) >= pause),
            Some((answer, asked, told)) if *asked >= fresh.since && now.mono.since(*told) <= fresh.age => {
                return Ok(Some(answer.clone()));
            }
            _ => (None, true),
        };
        if asks && entry.pending.is_none() {
            entry.pending = Some(now.mono);
            // One that hangs keeps the agent from beginning another of its name.
            let name = format!("query {topic:?}").into();
            self.ask(host, query.operation(name), Asker::Jobs(topic, now.mono));
        }
        failure.map_or(Ok(None), |why| Err(Halt::Waits(why)))
    }

    /// A query of jobs has ended.
    pub(in crate::engine) fn jobs_answered(
        &mut self,
        now: Now,
        host: &HostId,
        (topic, asked): (Topic, Mono),
        said: Result<String, String>,
    ) {
        let answers = &mut self.jobs.answers;
        let entry = answers.hosts.get_mut(host).and_then(|all| all.get_mut(&topic));
        let Some(entry) = entry.filter(|entry| entry.pending == Some(asked)) else { return };
        let read = |text: String| match &topic {
            Topic::Survey => serde_json::from_str(&text).map(Answer::Survey),
            Topic::Device(_) => serde_json::from_str(&text).map(Answer::Condition),
            Topic::Lctl(_) => serde_json::from_str(&text).map(Answer::Printed),
        };
        let answer = match said.map(read) {
            Ok(Ok(Answer::Printed(printed))) if printed.code != 0 => {
                Answer::Failed(format!("{host}: lctl ends with {}: {}", printed.code, printed.errors.trim()))
            }
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => Answer::Failed(format!("the answer of {host}: {error}")),
            Err(why) => Answer::Failed(why),
        };
        if let Answer::Survey(survey) = &answer {
            answers.surveyed.insert(host.clone(), asked);
            for serial in survey.devices.iter().filter_map(|device| device.serial.clone()) {
                answers.seen_by.entry(serial).or_default().insert(host.clone());
            }
        }
        *entry = Entry { pending: None, told: Some((answer, asked, now.mono)) };
        self.touch_jobs(now);
    }
}
