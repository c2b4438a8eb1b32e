//! Queries that jobs send to agents, and the handling of their answers.
//!
//! No function here blocks. One that cannot finish yet returns `JobHalt::Waits`, and is called again in the
//! next pass over the jobs. `JobHalt::Fails` ends the job. A *survey* is an agent's list of the devices,
//! mounted targets and NIDs of its host.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::file_system::device::Survey;
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::reasons::JobWait;
use coordinatool_ha_model::file_system::format::{Condition, Format};
use coordinatool_ha_model::file_system::zfs::creation::{Member, PoolQuery};
use coordinatool_ha_model::file_system::zfs::imports::Imports;
use coordinatool_ha_model::file_system::zfs::pool::NewPool;
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::jobs::task::{Printed, Query};
use coordinatool_ha_model::protocol::Operation;

use super::JobContext;
use crate::engine::machine::Engine;
use crate::engine::parts::answers::{Freshness, QueryAnswer, QueryTopic};
use crate::engine::parts::jobs::JobHalt;
use crate::engine::parts::operations::{QueryError, QueryOrigin};

/// Answers about pools are read again after this time, because a pool can move while a job waits.
const MAX_POOL_ANSWER_AGE: Duration = Duration::from_secs(60);

impl Engine {
    pub(super) fn await_survey(
        &mut self,
        now: Now,
        host: &HostId,
        fresh: Freshness,
    ) -> Result<Arc<Survey>, JobHalt> {
        let query = Query::Survey { signatures: false };
        match self
            .cached_answer_or_query(now, host, QueryTopic::Survey, fresh, |name| query.operation(name))?
        {
            Some(QueryAnswer::Survey(survey)) => Ok(survey),
            _ => Err(JobHalt::Waits(JobWait::ListingDevices { host: host.clone() })),
        }
    }

    pub(super) fn await_condition(
        &mut self,
        now: Now,
        host: &HostId,
        format: &Format,
        since: Mono,
    ) -> Result<Condition, JobHalt> {
        let device = &format.device;
        let topic = if device.is_dataset() {
            self.await_zfs_agent(host)?;
            QueryTopic::Device(device.path.clone())
        } else {
            QueryTopic::Device(device.serial.clone())
        };

        let fresh = Freshness { since, age: Duration::MAX };
        match self.cached_answer_or_query(now, host, topic, fresh, |name| {
            Query::Examine(format.clone()).operation(name)
        })? {
            Some(QueryAnswer::Condition(condition)) => Ok(condition),
            _ => Err(JobHalt::Waits(JobWait::ExaminingDevice {
                host: host.clone(),
                path: device.path.clone(),
            })),
        }
    }

    /// Returns the output of `lctl` on a host. The job waits until the call has succeeded.
    pub(super) fn await_lctl_output(
        &mut self,
        now: Now,
        host: &HostId,
        arguments: Vec<String>,
        fresh: Freshness,
    ) -> Result<Arc<Printed>, JobHalt> {
        let topic = QueryTopic::Lctl(arguments.clone());
        match self.cached_answer_or_query(now, host, topic, fresh, |name| {
            Query::Lctl(arguments.clone()).operation(name)
        })? {
            Some(QueryAnswer::Printed(printed)) => Ok(printed),
            _ => Err(JobHalt::Waits(JobWait::RunningLctl { host: host.clone(), arguments })),
        }
    }

    /// Waits until a host's agent supports tasks on ZFS.
    pub(super) fn await_zfs_agent(&self, host: &HostId) -> Result<(), JobHalt> {
        match self.view().zfs_task_obstacle(host) {
            Some(obstacle) => Err(JobHalt::Waits(JobWait::HostCannotRunTasks { obstacle })),
            None => Ok(()),
        }
    }

    pub(super) fn await_pool_imports(
        &mut self,
        context: &JobContext,
        host: &HostId,
    ) -> Result<Arc<Imports>, JobHalt> {
        self.await_zfs_agent(host)?;
        let fresh = Freshness { since: context.proofs_since, age: MAX_POOL_ANSWER_AGE };

        // A job does not create a pool without `vdevs`, but expects it to be imported already. A machine
        // outside the cluster may be using such a pool, so also query which machine owns the pool.
        let mut existing_pools = plan::new_pools(&self.config, &self.zpools, &self.state);
        existing_pools.retain(|name| {
            self.zpools.get(name).is_some_and(|pool| pool.vdevs.is_empty() && pool.hosts.contains(host))
        });
        let query = if existing_pools.is_empty() {
            PoolQuery::PoolImports
        } else {
            PoolQuery::PoolImportsAndOwners(existing_pools.into_iter().map(str::to_owned).collect())
        };

        match self.cached_answer_or_query(context.now, host, QueryTopic::PoolImports, fresh, |name| {
            query.operation(name)
        })? {
            Some(QueryAnswer::Imports(imports)) => Ok(imports),
            _ => Err(JobHalt::Waits(JobWait::ListingPools { host: host.clone() })),
        }
    }

    pub(super) fn await_pool_members(
        &mut self,
        context: &JobContext,
        host: &HostId,
        pool: &NewPool,
    ) -> Result<Arc<[Member]>, JobHalt> {
        self.await_zfs_agent(host)?;
        let fresh = Freshness { since: context.proofs_since, age: MAX_POOL_ANSWER_AGE };
        let topic = QueryTopic::PoolMembers(pool.name.clone());
        match self.cached_answer_or_query(context.now, host, topic, fresh, |name| {
            PoolQuery::PoolMembers(pool.clone()).operation(name)
        })? {
            Some(QueryAnswer::Members(members)) if members.len() == pool.disks.len() => Ok(members),
            _ => Err(JobHalt::Waits(JobWait::ExaminingPoolDisks { host: host.clone() })),
        }
    }

    /// Returns a cached answer that is fresh enough. Otherwise sends the query, unless it is already pending.
    /// Returns `Ok(None)` while the answer is outstanding. The job waits with the reason if the host cannot
    /// run queries, or if the last query has failed.
    fn cached_answer_or_query(
        &mut self,
        now: Now,
        host: &HostId,
        topic: QueryTopic,
        fresh: Freshness,
        operation: impl FnOnce(ResourceId) -> Operation,
    ) -> Result<Option<QueryAnswer>, JobHalt> {
        if let Some(obstacle) = self.view().task_obstacle(host) {
            return Err(JobHalt::Waits(JobWait::HostCannotRunTasks { obstacle }));
        }
        if let Some(answer) = self.answers.usable(host, &topic, fresh, now.mono) {
            return Ok(Some(answer.clone()));
        }

        // Repeat a failed query only after a pause. The job shows the failure in the meantime.
        let last_failure = self.answers.failure(host, &topic);
        let pause = self.config.settings.heartbeat_interval;
        let may_send = last_failure.as_ref().is_none_or(|(_, failed_at)| now.mono.since(*failed_at) >= pause);
        if may_send && self.answers.begin_query(host, &topic, now.mono) {
            // Name the operation after its topic. An agent runs one operation per name at a time, so queries
            // that hang do not pile up.
            let name = format!("query {topic:?}").into();
            self.send_query(host, operation(name), QueryOrigin::Jobs(topic, now.mono));
        }

        match last_failure {
            Some((why, _)) => Err(JobHalt::Waits(why)),
            None => Ok(None),
        }
    }

    /// Handles the result of a job's query.
    pub(in crate::engine) fn jobs_answered(
        &mut self,
        now: Now,
        host: &HostId,
        (topic, requested_at): (QueryTopic, Mono),
        outcome: Result<String, QueryError>,
    ) {
        let answer = match outcome {
            Ok(json) => read_answer(host, &topic, &json),
            Err(error) => {
                QueryAnswer::Failed(JobWait::QueryFailed { host: host.clone(), error: error.to_string() })
            }
        };

        if self.answers.end_query(host, (topic, requested_at), answer, now.mono) {
            self.schedule_job_pass(now);
        }
    }
}

/// Parses an agent's answer. A call of `lctl` that has failed counts as a failed query.
fn read_answer(host: &HostId, topic: &QueryTopic, json: &str) -> QueryAnswer {
    let parsed = match topic {
        QueryTopic::Survey => serde_json::from_str(json).map(QueryAnswer::Survey),
        QueryTopic::Device(_) => serde_json::from_str(json).map(QueryAnswer::Condition),
        QueryTopic::PoolImports => serde_json::from_str(json).map(QueryAnswer::Imports),
        QueryTopic::PoolMembers(_) => serde_json::from_str(json).map(QueryAnswer::Members),
        QueryTopic::Lctl(_) => serde_json::from_str(json).map(QueryAnswer::Printed),
    };

    match parsed {
        Ok(QueryAnswer::Printed(printed)) if printed.code != 0 => QueryAnswer::Failed(JobWait::LctlFailed {
            host: host.clone(),
            code: printed.code,
            errors: printed.errors.trim().to_owned(),
        }),
        Ok(answer) => answer,
        Err(error) => {
            QueryAnswer::Failed(JobWait::UnreadableAnswer { host: host.clone(), error: error.to_string() })
        }
    }
}
