//! Applies the value of each configuration key to the settings.

use std::path::PathBuf;

use coordinatool_base::config::{Problem, parse_number, parse_seconds};
use coordinatool_config::Assignment;
use coordinatool_config::keys::{
    CommonKey, ConnectionLimitKey, CoordinatorKey, DaemonFileKey, INT_MAX, MAX_SECONDS, OutputKey,
    RecoveryKey, RoutingKey, ServiceKey,
};
use coordinatool_config::programs::DaemonSetting;
use coordinatool_hsm_core::HsmConfig;
use coordinatool_hsm_core::config::HostMapping;

use super::values::{
    absolute, adopt, api_socket, command, fsname, hashed_host_mapping, hint_prefix, host_mapping, hosts,
    store,
};
use super::{Limits, Loader, Lustre, ValueError};
use crate::config::{movers, work_limits};
use crate::failover::evict::CLIENT_PLACEHOLDER;

const MAX_ARCHIVE_IDS: usize = lustreapi_sys::abi::LL_HSM_MAX_ARCHIVES_PER_AGENT;

impl Loader {
    pub(super) fn set(&mut self, setting: DaemonSetting, assignment: &Assignment) -> Result<(), ValueError> {
        let settings = &mut self.settings;
        match setting {
            DaemonSetting::Common(key) => self.set_common_key(key)?,
            DaemonSetting::Service(key) => self.set_service_key(key)?,
            DaemonSetting::DaemonFile(key) => self.set_file_key(key)?,
            DaemonSetting::Redis(key) => self.redis.set(key, settings)?,
            DaemonSetting::Coordinator(key) => set_coordinator_key(&mut settings.hsm, key),
            DaemonSetting::Routing(key) => self.set_routing_key(key, assignment)?,
            DaemonSetting::Scheduling(key) => self.scheduling.set(key)?,
            DaemonSetting::Priority(key) => self.scheduling.set_priority_key(key, assignment.key)?,
            DaemonSetting::Locator(key) => self.locator.set(key, assignment.key)?,
            DaemonSetting::RestoreAhead(key) => settings.restore_ahead.set(key)?,
            DaemonSetting::Recovery(key) => self.set_recovery_key(key)?,
            DaemonSetting::Output(key) => self.set_output_key(key)?,
            DaemonSetting::ConnectionLimit(key) => set_connection_limit(&mut settings.limits, key),
            DaemonSetting::Tls(key) => settings.security.set_tls_key(key, &assignment.place)?,
            DaemonSetting::Access(key) => settings.security.set_access_key(key, &assignment.place)?,
            DaemonSetting::LocalSocket(key) => settings.security.local.set(key),
        }
        Ok(())
    }

    fn set_common_key(&mut self, key: CommonKey) -> Result<(), ValueError> {
        match key {
            CommonKey::Host(list) => self.settings.host = hosts(&list)?,
            CommonKey::Port(port) => self.settings.port = port,
            CommonKey::Verbose(level) => self.settings.verbose = level,
        }
        Ok(())
    }

    fn set_service_key(&mut self, key: ServiceKey) -> Result<(), ValueError> {
        let settings = &mut self.settings;
        match key {
            ServiceKey::Lustre(value) => self.set_lustre(&value)?,
            ServiceKey::Fsname(name) => settings.fsname = Some(fsname(&name)?),
            ServiceKey::Store(kind) => settings.store = store(&kind)?,
            ServiceKey::StateDir(path) => settings.state_dir = Some(path),
            ServiceKey::ApiGroup(group) => settings.api_group = Some(group),
            ServiceKey::ApiReadGroup(group) => settings.api_read_group = Some(group),
            ServiceKey::MetricsListen(address) => settings.metrics_listen = address,
        }
        Ok(())
    }

    fn set_file_key(&mut self, key: DaemonFileKey) -> Result<(), ValueError> {
        match key {
            DaemonFileKey::ApiSocket(value) => self.settings.api = api_socket(&value)?,
            DaemonFileKey::RecordDir(path) => self.record.directory = absolute(&path)?,
        }
        Ok(())
    }

    fn set_lustre(&mut self, value: &str) -> Result<(), ValueError> {
        let is_none = value.eq_ignore_ascii_case("none");
        if !is_none && !value.starts_with('/') {
            return Err(ValueError::neither(value, "`none`", "the path of a mount point"));
        }
        self.lustre_none = is_none;
        self.settings.lustre = if is_none { Lustre::None } else { Lustre::Mount(PathBuf::from(value)) };
        Ok(())
    }

    fn set_routing_key(&mut self, key: RoutingKey, assignment: &Assignment) -> Result<(), ValueError> {
        let limits = &mut self.settings.hsm.limits;
        match key {
            RoutingKey::ArchiveId(ids) => self.add_archive_ids(&ids)?,
            RoutingKey::OnHosts(rule) => self.add_host_mapping(host_mapping(&rule)?, assignment),
            RoutingKey::OnHashedHosts(rule) => self.add_host_mapping(hashed_host_mapping(&rule)?, assignment),
            RoutingKey::BatchSlices(times) => self.slice = Some(batch_slice(&times)?),
            RoutingKey::BatchSlots(slots) => self.slots = Some(slots),

            RoutingKey::LimitMover(rule) => work_limits::add_mover_limit(&rule, limits)?,
            RoutingKey::LimitHint(rule) => work_limits::add_hint_limit(&rule, limits)?,
            RoutingKey::LimitUser(rule) => work_limits::add_user_limit(&rule, limits)?,
        }
        Ok(())
    }

    fn add_archive_ids(&mut self, value: &str) -> Result<(), ValueError> {
        for id in value.split(',') {
            let id = parse_number(id, 1, INT_MAX)? as u32;
            if self.archive_ids.len() >= MAX_ARCHIVE_IDS {
                return Err(ValueError::TooMany { maximum: MAX_ARCHIVE_IDS, things: "archive ids" });
            }
            self.archive_ids.push(id);
        }
        Ok(())
    }

    fn add_host_mapping(&mut self, mapping: HostMapping, assignment: &Assignment) {
        // The C coordinatool also skips such a line.
        if mapping.hosts.is_empty() {
            let Assignment { key, text, place, .. } = assignment;
            return self.warn(Problem::at(place, format!("skipping {key} `{text}`, which lists no hosts")));
        }

        // `name_warning` treats `=` as a typo, but a tag normally contains one. Check the tag only if it
        // starts with `=`.
        let odd_tag = mapping.tag.starts_with('=').then_some(&mapping.tag);
        for warning in mapping.hosts.iter().chain(odd_tag).filter_map(|name| movers::name_warning(name)) {
            self.warn(assignment.problem(&warning));
        }
        self.settings.hsm.host_mappings.push(mapping);
    }

    fn set_recovery_key(&mut self, key: RecoveryKey) -> Result<(), ValueError> {
        let (failover, reconcile) = (&mut self.settings.failover, &mut self.settings.reconcile);
        match key {
            RecoveryKey::Failover(is_on) => failover.enabled = is_on,
            RecoveryKey::FailoverTimeout(time) => failover.timeout = time,
            RecoveryKey::EvictCommand(line) => failover.evict_command = evict_command(&line)?,

            RecoveryKey::ReconcileCommand(line) => reconcile.command = command(&line)?,
            RecoveryKey::ReconcileInterval(time) => reconcile.interval = time,
            RecoveryKey::ReconcileTimeout(time) => reconcile.timeout = time,
            RecoveryKey::ReconcileAdopt(scope) => reconcile.adopt = adopt(&scope)?,
        }
        Ok(())
    }

    fn set_output_key(&mut self, key: OutputKey) -> Result<(), ValueError> {
        match key {
            OutputKey::ReportingDir(path) => self.settings.reporting_dir = Some(path),
            OutputKey::ReportingHint(name) => self.settings.hsm.reporting_hint = Some(reporting_hint(&name)?),
            OutputKey::RecordMaxSize(bytes) => self.record.size = bytes,
            OutputKey::RecordMaxAge(age) => self.record.age = age,
        }
        Ok(())
    }
}

pub(super) fn set_coordinator_key(hsm: &mut HsmConfig, key: CoordinatorKey) {
    match key {
        CoordinatorKey::ClientGrace(time) => hsm.client_grace = time,
        CoordinatorKey::Lease(time) => hsm.lease = time,
        CoordinatorKey::Settle(time) => hsm.settle = time,
        CoordinatorKey::AgeingRemove(time) => hsm.ageing.remove = time,
        CoordinatorKey::AgeingArchive(time) => hsm.ageing.archive = time,

        CoordinatorKey::RequestTimeout(time) => hsm.request_timeout = time,
        CoordinatorKey::KeepaliveRunningMax(time) => hsm.keepalive_running_max = time,
        CoordinatorKey::KeepaliveRate(rate) => hsm.keepalive_rate = rate,
        CoordinatorKey::StrandedMax(count) => hsm.stranded_max = count,
        CoordinatorKey::StrandedTimeout(time) => hsm.stranded_timeout = time,

        CoordinatorKey::RetryLimit(count) => hsm.retry_limit = count,
        CoordinatorKey::RetryBackoff(time) => hsm.retry_backoff = time,
        CoordinatorKey::DeadLetters(count) => hsm.dead_letters = count,
        CoordinatorKey::ArchivePause(time) => hsm.archive_pause = time,
        CoordinatorKey::QuarantineErrors(count) => hsm.quarantine.errors = count,
        CoordinatorKey::QuarantineWindow(time) => hsm.quarantine.window = time,
        CoordinatorKey::QuarantineTime(time) => hsm.quarantine.time = time,

        CoordinatorKey::ReportingInterval(time) => hsm.reporting_interval = time,
        CoordinatorKey::HistorySize(count) => hsm.history_size = count,
        CoordinatorKey::CountBytes(is_on) => hsm.count_bytes = is_on,
    }
}

fn set_connection_limit(limits: &mut Limits, key: ConnectionLimitKey) {
    match key {
        ConnectionLimitKey::MessageSize(bytes) => limits.message_bytes = bytes as usize,
        ConnectionLimitKey::MessageDepth(depth) => limits.depth = depth,
        ConnectionLimitKey::ClientBuffer(bytes) => limits.client_buffer = bytes as usize,
        ConnectionLimitKey::InputBuffers(bytes) => limits.inputs = bytes as usize,
        ConnectionLimitKey::Connections(count) => limits.connections = count,
        ConnectionLimitKey::HandshakeTimeout(time) => limits.handshake = time,
    }
}

/// Parses `IDLE [MAX]`, in seconds.
fn batch_slice(value: &str) -> Result<(u64, u64), ValueError> {
    let words: Vec<_> = value.split_whitespace().collect();
    let (idle, max) = match words[..] {
        [idle] => (idle, "0"),
        [idle, max] => (idle, max),
        _ => return Err(ValueError::malformed(value, "one or two numbers of seconds: IDLE [MAX]")),
    };

    let idle =
        parse_seconds(idle, 0, MAX_SECONDS).map_err(|error| ValueError::in_part("idle time", error))?;
    let max =
        parse_seconds(max, 0, MAX_SECONDS).map_err(|error| ValueError::in_part("maximum time", error))?;
    Ok((idle, max))
}

fn evict_command(value: &str) -> Result<Vec<String>, ValueError> {
    if !value.contains(CLIENT_PLACEHOLDER) {
        return Err(ValueError::NoClientPlaceholder);
    }
    command(value)
}

fn reporting_hint(value: &str) -> Result<String, ValueError> {
    hint_prefix(value).ok_or_else(|| ValueError::InvalidHintName {
        name: value.to_owned(),
        example: "`cr` matches `cr=VALUE`",
    })
}
