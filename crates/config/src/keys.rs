//! The table of all keys of `coordinatool.conf`.
//!
//! A row has the form `name: Variant(Type) = parser(arguments), default VALUE, env "VARIABLE", is Property;`.
//! The last three parts are optional. The parsers are in `values.rs`, and their arguments are the lowest and
//! the highest value.
//!
//! The parser `text` leaves a value to the program that reads it. It is for a value whose type belongs to that
//! program, such as a rule of the scheduler, and for a value that the programs check differently.

use std::path::PathBuf;
use std::time::Duration;

use coordinatool_base::config::{DEFAULT_HOST, DEFAULT_PORT, Permission, Verbosity};
use lustreapi_sys::hal::ItemLength;

use crate::declaration::{Key, KeySet, Owner, Property, declare_default, declare_keys};
use crate::values::{self, InvalidValue};

/// `INT_MAX` in C.
pub const INT_MAX: u64 = i32::MAX as u64;
/// `LONG_MAX / NS_IN_SEC`: the largest number of seconds that the C coordinatool accepts.
pub const MAX_SECONDS: u64 = i64::MAX as u64 / 1_000_000_000;
/// The longest ageing time, about 100 days.
const MAX_AGEING_MS: u64 = MAX_SECONDS;
const DAY_MS: u64 = 86_400_000;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

declare_keys! {
    /// The daemon's address, and the log level.
    CommonKey for Both {
        /// The daemon rejects an empty list at once. For the others, a later source can still replace it.
        host: Host(String) = text, default DEFAULT_HOST.into(), env "COORDINATOOL_HOST", is NeverOctal;
        port: Port(String) = port, default DEFAULT_PORT.into(), env "COORDINATOOL_PORT", is NeverOctal;
        verbose: Verbose(Verbosity) = word, default Verbosity::Normal, env "COORDINATOOL_VERBOSE";
    }

    /// What the daemon serves, and where it keeps its state.
    ServiceKey for Server {
        lustre: Lustre(String) = text, env "COORDINATOOL_LUSTRE";
        fsname: Fsname(String) = text, env "COORDINATOOL_FSNAME", is NeverOctal;
        store: Store(String) = text, env "COORDINATOOL_STORE";
        state_dir: StateDir(PathBuf) = absolute_path, env "COORDINATOOL_STATE_DIR";
        api_group: ApiGroup(String) = not_empty, is NeverOctal;
        api_read_group: ApiReadGroup(String) = not_empty, is NeverOctal;
        metrics_listen: MetricsListen(Option<String>) = listen_address, default None, is NeverOctal;
    }

    /// Files of the daemon that the command line opens too. Only the daemon demands absolute paths.
    DaemonFileKey for Both {
        api_socket: ApiSocket(String) = text, env "COORDINATOOL_API_SOCKET";
        record_dir: RecordDir(String) = text;
    }

    /// The daemon's connection to redis.
    RedisKey for Server {
        /// Without this key, redis on this host is used if it runs. An empty value turns redis off.
        redis_host: Host(String) = text, env "COORDINATOOL_REDIS_HOST", is MayBeEmpty & OneWord;
        redis_port: Port(u16) = number(0, 65535), default 6379, env "COORDINATOOL_REDIS_PORT";
        redis_user: User(String) = not_empty, is OneWord & NeverOctal;
        redis_password_file: PasswordFile(PathBuf) = absolute_path;
        redis_namespace: Namespace(String) = text, default "coordinatool".into(), is NeverOctal;
        redis_sentinel: Sentinel(String) = text, is Cumulative & NeverOctal;
        redis_master: Master(String) = not_empty, is OneWord & NeverOctal;
        redis_sentinel_user: SentinelUser(String) = not_empty, is OneWord & NeverOctal;
        redis_sentinel_password_file: SentinelPasswordFile(PathBuf) = absolute_path;
        /// Without this key, any other setting that mentions TLS enables it.
        redis_tls: Tls(bool) = switch;
        redis_tls_ca: TlsCa(PathBuf) = absolute_path;
        redis_tls_cert: TlsCert(PathBuf) = absolute_path;
        redis_tls_key: TlsKey(PathBuf) = absolute_path;
    }

    /// The timeouts, retries and statistics of the coordinator core.
    CoordinatorKey for Server {
        client_grace_ms: ClientGrace(Duration) = millis(0, INT_MAX), default 10 * MINUTE,
            env "COORDINATOOL_CLIENT_GRACE";
        lease_ms: Lease(Duration) = millis(100, INT_MAX), default MINUTE;
        /// The time that movers get to reconnect and claim their running requests after a restart.
        settle_ms: Settle(Duration) = millis(0, INT_MAX), default 12 * SECOND;
        ageing_remove_ms: AgeingRemove(Duration) = millis(0, MAX_AGEING_MS), default 10 * MINUTE;
        ageing_archive_ms: AgeingArchive(Duration) = millis(0, MAX_AGEING_MS), default HOUR;

        request_timeout_sec: RequestTimeout(Duration) = seconds(0, INT_MAX), default HOUR;
        keepalive_running_max_sec: KeepaliveRunningMax(Duration) = seconds(0, INT_MAX), default 7 * DAY;
        keepalive_rate: KeepaliveRate(u32) = number(0, 1_000_000), default 2000;
        stranded_max: StrandedMax(u32) = number(0, INT_MAX), default 100_000;
        /// By default, requests survive a mover outage over a weekend.
        stranded_timeout_sec: StrandedTimeout(Duration) = seconds(0, INT_MAX), default 3 * DAY;

        retry_limit: RetryLimit(u32) = number(0, 1000), default 0;
        retry_backoff_ms: RetryBackoff(Duration) = millis(1, INT_MAX), default MINUTE;
        dead_letters: DeadLetters(usize) = number(0, 1_000_000), default 10_000;
        archive_pause_ms: ArchivePause(Duration) = millis(0, INT_MAX), default MINUTE;
        quarantine_errors: QuarantineErrors(u32) = number(0, INT_MAX), default 0;
        quarantine_window_ms: QuarantineWindow(Duration) = millis(1000, INT_MAX), default 10 * MINUTE;
        quarantine_ms: QuarantineTime(Duration) = millis(1, INT_MAX), default 15 * MINUTE;

        reporting_schedule_interval_ms: ReportingInterval(Duration) = millis(0, MAX_SECONDS * 1000),
            default MINUTE;
        history_size: HistorySize(usize) = number(0, 1_000_000), default 10_000;
        count_bytes: CountBytes(bool) = switch, default false;
    }

    /// Which mover gets a request, and when.
    RoutingKey for Server {
        archive_id: ArchiveId(String) = text, is Cumulative;
        archive_on_hosts: OnHosts(String) = text, is OnePerFirstWord;
        archive_on_hosts_ch: OnHashedHosts(String) = text, is OnePerFirstWord;
        batch_archives_slices_sec: BatchSlices(String) = text;
        batch_archives_slots_per_client: BatchSlots(u32) = number(0, INT_MAX), default 1;
        limit_mover: LimitMover(String) = text, is Cumulative;
        limit_hint: LimitHint(String) = text, is Cumulative;
        limit_user: LimitUser(String) = text, is Cumulative;
    }

    /// The order of the waiting requests.
    SchedulingKey for Server {
        priorities: Priorities(bool) = switch, default false;
        fair_share: FairShare(String) = text, default "off".into();
        share_weight: ShareWeight(String) = text, is OnePerFirstWord;
        archives_first_when_full: ArchivesFirstWhenFull(u8) = percent;
    }

    /// The keys that have no effect without `priorities on`.
    PriorityKey for Server {
        ageing_restore_ms: AgeingRestore(Duration) = millis(0, MAX_AGEING_MS), default MINUTE;
        ageing_bulk_ms: AgeingBulk(Duration) = millis(0, MAX_AGEING_MS), default 5 * MINUTE;
        blocked_without_data: BlockedWithoutData(bool) = switch, default false;
        bulk_restores: BulkRestores(u32) = number(0, INT_MAX), default 0;
        bulk_hint: BulkHint(String) = text, is NeverOctal;
        priority_weight: Weight(String) = text, is OnePerFirstWord;
    }

    /// The locator, and the scheduling of tapes. A key without a default here has one for each kind of locator.
    LocatorKey for Server {
        locator: Kind(String) = text, default "off".into();
        locator_timeout_ms: Timeout(Duration) = millis(1, DAY_MS), default 30 * SECOND;
        locator_wait_ms: Wait(Duration) = millis(0, DAY_MS), default MINUTE;
        locator_cache_ms: Cache(Duration) = millis(0, DAY_MS), default MINUTE;
        locator_threads: Threads(usize) = number(1, 64);
        locator_batch: Batch(usize) = number(1, 1000), default 100;
        locator_xattr: Xattr(String) = text;
        locator_host: Host(String) = text;
        locator_failure: Failure(String) = text;
        locate_removes: LocateRemoves(bool) = switch, default false;

        tape_wait_ms: TapeWait(Duration) = millis(0, DAY_MS), default 10 * SECOND;
        tape_wait_most: TapeWaitMost(u32) = number(1, 1 << 30), default 1000;
        tape_max_ms: TapeMax(Duration) = millis(0, DAY_MS), default 30 * MINUTE;
        tapes_per_mover: TapesPerMover(u32) = number(0, 1 << 20), default 1;
    }

    /// Restoring related files before they are read.
    RestoreAheadKey for Server {
        restore_ahead: Grouping(String) = text, default "off".into(), is ShellQuoted;
        restore_ahead_after: After(usize) = number(1, 1000), default 2;
        restore_ahead_requests: Requests(usize) = number(1, 1000), default 16;
        restore_ahead_bytes: Bytes(u64) = size(0), default 100 << 30, is NeverOctal;
        restore_ahead_full: Full(u8) = percent, default 80;
    }

    /// Recovery after a daemon has failed: failover, and reconciliation with the MDTs.
    RecoveryKey for Server {
        failover: Failover(bool) = switch, default false;
        failover_timeout_ms: FailoverTimeout(Duration) = millis(1000, 600_000), default 3 * SECOND;
        failover_evict_command: EvictCommand(String) = text, is ShellQuoted;

        reconcile_command: ReconcileCommand(String) = text, is ShellQuoted;
        reconcile_interval_sec: ReconcileInterval(Duration) = seconds(0, INT_MAX), default HOUR;
        reconcile_timeout_sec: ReconcileTimeout(Duration) = seconds(1, INT_MAX), default 5 * MINUTE;
        reconcile_adopt: ReconcileAdopt(String) = text, default "own".into();
    }

    /// The reporting files and the request record.
    OutputKey for Server {
        reporting_dir: ReportingDir(String) = not_empty, is NeverOctal;
        reporting_hint: ReportingHint(String) = text, is OneWord & NeverOctal;
        /// The default size holds about 100 million requests.
        record_max_size: RecordMaxSize(u64) = size(1 << 20), default 40 << 30, is NeverOctal;
        record_max_days: RecordMaxAge(Duration) = days(1, 36_500), default 400 * DAY;
    }

    /// The daemon's resource limits for connected peers.
    ConnectionLimitKey for Server {
        max_message_size: MessageSize(u32) = buffer_size(4096), default 128 << 20;
        max_message_depth: MessageDepth(usize) = number(8, 1024), default 128;
        max_client_buffer: ClientBuffer(u32) = buffer_size(65536), default 64 << 20;
        max_input_buffers: InputBuffers(u32) = buffer_size(1 << 20), default 1 << 30;
        max_connections: Connections(usize) = number(0, INT_MAX), default 0;
        handshake_timeout_ms: HandshakeTimeout(Duration) = millis(0, INT_MAX), default MINUTE;
    }

    /// TLS between the daemon and its movers and clients.
    TlsKey for Both {
        tls: Enabled(bool) = switch, default false, env "COORDINATOOL_TLS";
        /// The daemon checks it like `port`. The others accept any text, and fail only if they connect to it.
        tls_port: Port(String) = text, default "5124".into(), env "COORDINATOOL_TLS_PORT", is NeverOctal;
        tls_ca: Ca(Option<PathBuf>) = optional_path, env "COORDINATOOL_TLS_CA";
        tls_cert: Certificate(Option<PathBuf>) = optional_path, env "COORDINATOOL_TLS_CERT";
        tls_key: PrivateKey(Option<PathBuf>) = optional_path, env "COORDINATOOL_TLS_KEY";
        psk_file: MoverPsk(Option<PathBuf>) = optional_path, env "COORDINATOOL_PSK_FILE";
        psk_admin_file: AdminPsk(Option<PathBuf>) = optional_path, env "COORDINATOOL_PSK_ADMIN_FILE";
        psk_read_only_file: ReadOnlyPsk(Option<PathBuf>) = optional_path,
            env "COORDINATOOL_PSK_READ_ONLY_FILE";
    }

    /// The daemon's other ports, and the access that its peers get.
    AccessKey for Server {
        plain: Plain(bool) = switch, default true;
        plain_role: PlainRole(String) = text, default "admin".into();
        role: Role(String) = text, is Cumulative;
        bind_ids: BindIds(bool) = switch, default true;
        web: Web(Permission) = word, default Permission::Read;
        local_group: LocalGroup(Option<String>) = optional_text, is NeverOctal;
        api_listen: ApiListen(Option<String>) = listen_address, default None, is NeverOctal;
        user_listen: UserListen(Option<String>) = listen_address, default None, is NeverOctal;
        observers: Observers(String) = text;
    }

    /// The daemon's local socket for the mover protocol.
    LocalSocketKey for Both {
        local_socket: Path(Option<PathBuf>) = path_or_off, env "COORDINATOOL_LOCAL_SOCKET";
    }

    /// The keys of everything that receives requests: the movers, and the command line with `-R`.
    ClientKey for Client {
        max_restore: MaxRestore(Option<u32>) = limit, default None, env "COORDINATOOL_MAX_RESTORE";
        max_archive: MaxArchive(Option<u32>) = limit, default None, env "COORDINATOOL_MAX_ARCHIVE";
        max_remove: MaxRemove(Option<u32>) = limit, default None, env "COORDINATOOL_MAX_REMOVE";
        /// A mover also demands room for one request.
        hal_size: HalSize(u32) = buffer_size(0), default 1 << 20, env "COORDINATOOL_HAL_SIZE";
        tls_server_name: TlsServerName(String) = text, env "COORDINATOOL_TLS_SERVER_NAME", is OneWord;
    }

    /// The keys of movers. The command line takes its id only from `-I`, so that it cannot replace the mover
    /// of its host.
    MoverKey for Client {
        client_id: Id(Option<String>) = optional_text, env "COORDINATOOL_CLIENT_ID", is OneWord & NeverOctal;
        hai_len: ItemLength(Option<ItemLength>) = item_length, default None, env "COORDINATOOL_HAI_LEN";
        begin_timeout_ms: BeginTimeout(Duration) = millis(0, u32::MAX.into()), default MINUTE,
            env "COORDINATOOL_BEGIN_TIMEOUT";
        archive_trash_sec: TrashPeriod(Duration) = trash_period, default 7 * DAY;
    }

    /// The archives of `coordinatool-mover`, which the policy engine opens too. The preload library accepts any
    /// value, because it does not use them.
    ArchiveKey for Client {
        destination: Destination(String) = text, is Cumulative;
        old_destination: OldDestination(String) = text, is Cumulative;
        archive_format: Format(String) = text;
    }

    /// The services to which the command line sends the commands of an ordinary user.
    UserKey for Client {
        user_service: Service(String) = text, is Cumulative;
    }
}
