//! Queries that jobs send to agents, and the handling of their answers.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::file_system::device::Survey;
use coordinatool_ha_model::file_system::format::{Condition, Format};
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::jobs::task::{Printed, Query};

use crate::engine::machine::Engine;
use crate::engine::parts::answers::{Answer, Fresh, Topic};
use crate::engine::parts::jobs::Halt;
use crate::engine::parts::operations::QueryOrigin;

impl Engine {
    pub(super) fn survey(&mut self, now: Now, host: &HostId, fresh: Fresh) -> Result<Arc<Survey>, Halt> {
        match self.answer(now, host, Topic::Survey, &Query::Survey { signatures: false }, fresh)? {
            Some(Answer::Survey(survey)) => Ok(survey),
            _ => Err(Halt::Waits(format!("listing the devices of {host}"))),
        }
    }

    pub(super) fn condition(
        &mut self,
        now: Now,
        host: &HostId,
        format: &Format,
        since: Mono,
    ) -> Result<Condition, Halt> {
        let topic = Topic::Device(format.device.serial.clone());
        let fresh = Fresh { since, age: Duration::MAX };
        match self.answer(now, host, topic, &Query::Examine(format.clone()), fresh)? {
            Some(Answer::Condition(condition)) => Ok(condition),
            _ => Err(Halt::Waits(format!("examining {} on {host}", format.device.path))),
        }
    }

    /// Returns the output of `lctl` on a host. The job waits until the call has succeeded.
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

    /// Returns a cached answer that is fresh enough. Otherwise sends the query, unless it is already pending.
    fn answer(
        &mut self,
        now: Now,
        host: &HostId,
        topic: Topic,
        query: &Query,
        fresh: Fresh,
    ) -> Result<Option<Answer>, Halt> {
        if let Some(why) = self.view().task_obstacle(host) {
            return Err(Halt::Waits(why));
        }
        if let Some(answer) = self.answers.usable(host, &topic, fresh, now.mono) {
            return Ok(Some(answer.clone()));
        }
        let failure = self.answers.failure(host, &topic);
        let pause = self.config.settings.heartbeat_interval;
        let is_due = failure.as_ref().is_none_or(|(_, received_at)| now.mono.since(*received_at) >= pause);
        if is_due && self.answers.begin_query(host, &topic, now.mono) {
            // An agent runs one operation per name at a time, so queries that hang do not pile up.
            let name = format!("query {topic:?}").into();
            self.send_query(host, query.operation(name), QueryOrigin::Jobs(topic, now.mono));
        }
        failure.map_or(Ok(None), |(why, _)| Err(Halt::Waits(why)))
    }

    /// Handles the result of a job's query.
    pub(in crate::engine) fn jobs_answered(
        &mut self,
        now: Now,
        host: &HostId,
        (topic, requested_at): (Topic, Mono),
        outcome: Result<String, String>,
    ) {
        let read = |text: String| match &topic {
            Topic::Survey => serde_json::from_str(&text).map(Answer::Survey),
            Topic::Device(_) => serde_json::from_str(&text).map(Answer::Condition),
            Topic::Lctl(_) => serde_json::from_str(&text).map(Answer::Printed),
        };
        let answer = match outcome.map(read) {
            Ok(Ok(Answer::Printed(printed))) if printed.code != 0 => Answer::Failed(format!(
                "lctl on {host} failed with exit code {}: {}",
                printed.code,
                printed.errors.trim()
            )),
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => Answer::Failed(format!("cannot parse the answer from {host}: {error}")),
            Err(why) => Answer::Failed(why),
        };
        if self.answers.end_query(host, (topic, requested_at), answer, now.mono) {
            self.touch_jobs(now);
        }
    }
}
