//! What users of Pacemaker, Slurm, systemd, lfs, robinhood and Ceph try first.
//!
//! A pattern matches the start of a command line. `|` separates alternatives, and `_` matches any word that
//! is not an option. The longest pattern wins, and among equally long ones the first.

/// Pairs of a pattern and the command that replaces it. In the command, `_` stands for the matched words. No
/// command here destroys data, and none stops a target for longer than it takes to move the target to another
/// host.
pub(super) const SYNONYMS: &[(&str, &str)] = &[
    // The site.
    ("health|alerts|alert|info|overview|summary|stat|state|mon|ping|ps|services|service|-s", "status"),
    ("health|alerts|alert|services|service|site|cluster|status status|list|show|health|detail|all", "status"),
    ("cluster|list-units|versions|daemons", "status"),
    ("status -v|--verbose|--full|--all|-a|-l|--site", "status"),
    ("watch|monitor|-w", "status --watch"),
    ("status hsm", "hsm status"),
    ("status ha", "ha status"),
    ("status policy", "policy status"),
    ("status mover|movers", "mover list"),
    ("incidents|incident|problems", "status incidents"),
    ("incidents|incident list|ls|status|show", "status incidents"),
    ("osts|ost|mdts|mdt", "status targets"),
    ("osts|ost|mdts|mdt list|ls|status|show", "status targets"),
    ("status ost|osts|mdt|mdts|target", "status targets"),
    ("status server|hosts|nodes", "status servers"),
    ("check|diagnose|diag|test|healthcheck", "doctor"),
    ("site|cluster|health check|doctor|verify", "doctor"),
    ("version", "--version"),
    // Requests.
    ("queue|squeue|actions", "request list"),
    ("queue|requests|request list|ls|show|status|queue", "request list"),
    ("hsm queue|requests|actions|active_requests|list", "request list"),
    ("errors|failed|failures", "request failed"),
    ("request|requests|queue|hsm errors|failed|failures", "request failed"),
    ("queue|requests|request list|ls --failed", "request failed"),
    ("queue|requests --failed", "request failed"),
    ("errors|failures list", "request failed"),
    ("hsm history", "request history"),
    ("file history", "request history"),
    ("request explain|why", "file explain"),
    // Files.
    ("file|files status|state|stat|info|ls|show|list", "file list"),
    ("hsm_state", "file list"),
    ("hsm state", "file list"),
    ("hsm_archive", "file archive"),
    ("hsm archive", "file archive"),
    ("hsm_restore|recall|stage", "file restore"),
    ("hsm|file restore|recall|stage|get|fetch", "file restore"),
    ("hsm_release", "file release"),
    ("hsm release", "file release"),
    ("hsm_cancel", "file cancel"),
    ("hsm_action|why", "file explain"),
    ("hsm|file action|why|explain", "file explain"),
    ("copy|copies ls|show|status|list", "copy list"),
    ("copy check", "copy verify"),
    // Taking something out of service. `drain` and `undrain` work for every noun.
    ("hsm pause|drain|suspend|hold", "hsm lock"),
    ("hsm resume|undrain|unpause|continue", "hsm unlock"),
    ("mover pause|disable|deactivate|standby|suspend|offline", "mover drain"),
    ("mover resume|enable|activate|unstandby|unpause|online", "mover undrain"),
    ("policy drain|suspend", "policy pause"),
    ("policy undrain|unpause", "policy resume"),
    ("ha|node|host|server|cluster standby|drain|evacuate|deactivate", "ha deactivate"),
    ("ha|node|host|server|cluster unstandby|undrain|resume|online|activate", "ha activate"),
    ("ha node|host standby|drain", "ha deactivate"),
    ("ha node|host unstandby|undrain|online", "ha activate"),
    ("standby", "ha deactivate"),
    ("unstandby", "ha activate"),
    // The daemon and its movers.
    ("hsm show|info|health|alerts|daemons", "hsm status"),
    ("daemon|coordinator status|show|list", "hsm status"),
    ("hsm stats", "hsm top"),
    ("stats", "hsm top"),
    ("hsm log|logs", "hsm events"),
    ("hsm switchover _", "hsm switchover --to _"),
    ("mover|movers status|ls|show|info|list", "mover list"),
    ("copytool|copytools", "mover list"),
    ("copytool|copytools list|status", "mover list"),
    ("hsm movers|agents|copytools", "mover list"),
    // Policies.
    ("policy|policies|rule|rules list|ls|show|info|rules|status", "policy status"),
    ("policy|policies|rule|rules show|info _", "policy status _"),
    ("policies|rules", "policy status"),
    ("trash|deleted", "find --deleted --long"),
    ("trash|deleted list|ls|show", "find --deleted --long"),
    ("policy validate|test|verify|lint", "policy check"),
    ("policy dry-run|simulate|plan", "policy preview"),
    ("policy run --dry-run|-n", "policy preview"),
    ("policy run _ --dry-run|-n", "policy preview --rule _"),
    ("policy run --dry-run|-n _", "policy preview --rule _"),
    // HA.
    ("nodes|node|hosts|servers|resources|targets|agents|sinfo|crm_mon", "ha status"),
    ("nodes|node|hosts|host|servers|server|agents|agent list|ls|status|show", "ha status"),
    ("resources|resource|targets|target list|ls|status|show", "ha status"),
    ("ha list|ls|show|info|health|alerts|mon|nodes|hosts|resources|groups", "ha status"),
    ("manager|managers status|list|show", "ha status"),
    ("ha leader|managers", "ha status"),
    ("ha|resource cleanup|refresh", "ha clear"),
    ("cleanup", "ha clear"),
    ("ha|resource move|migrate|relocate _ _", "ha move _ --to _"),
    ("ha|resource move|migrate|relocate _ to _", "ha move _ --to _"),
    ("ha migrate|relocate", "ha move"),
    ("resource move|migrate|relocate", "ha move"),
    ("resource start|enable", "ha start"),
    ("resource manage", "ha manage"),
    ("resource unmanage", "ha unmanage"),
    ("ha failback _", "ha failback --onto _"),
    ("ha check|verify", "ha validate"),
    ("ha config check|validate|verify", "ha validate"),
    ("ha log|logs", "ha events"),
    // File systems and jobs.
    ("fs status|ls|info", "fs list"),
    ("fs status|info _", "fs show _"),
    ("filesystems", "fs list"),
    ("filesystems|filesystem list", "fs list"),
    ("fs get|get_param", "fs param get"),
    ("jobs", "job list"),
    ("job|jobs status|ls|list", "job list"),
    ("job status|info _", "job show _"),
    // Certificates and bug reports.
    ("certs|certificates", "cert show"),
    ("cert|certs|certificates list|ls|status|check|expiry|info", "cert show"),
    ("support|bundle|sos|sosreport|bugreport|support_bundle", "support-bundle"),
    ("support|sos bundle|report", "support-bundle"),
];

const CHECK_CONFIGURATION: &str = "each service has its own check:
  HSM daemon     coordinatool --check-config
  policy engine  ctool policy check
  HA manager     ctool ha validate
  running site   ctool doctor";
const SHOW_CONFIGURATION: &str = "each service has its own configuration:
  HSM daemon     coordinatool --check-config
  policy engine  ctool policy status
  HA manager     ctool ha config show
  Lustre         ctool fs param list";
const RELOAD: &str = "each service is reloaded on its own host:
  HSM daemon     systemctl reload 'coordinatool@*'
  policy engine  systemctl reload coordinatool-policy
  HA manager     ctool ha reload";
const START_OR_STOP: &str = "the command depends on the object:
  a service      systemctl start|stop|restart UNIT
  a target       ctool ha start, ctool ha stop
  a file system  ctool fs start, ctool fs stop
  all servers    ctool site start, ctool site shutdown";
const OUT_OF_SERVICE: &str = "to take something out of service and put it back, use:
  a mover        ctool mover drain, ctool mover undrain
  a server       ctool ha deactivate, ctool ha activate
  all HSM work   ctool hsm lock, ctool hsm unlock
  the policies   ctool policy pause, ctool policy resume
  failover       ctool ha maintenance --for 2h, ctool ha maintenance --end";
const FAIL_OVER: &str = "the command depends on the object:
  a target       ctool ha move TARGET --to HOST
  a server       ctool ha deactivate HOST
  a hung server  ctool ha fence HOST
  HSM daemon     ctool hsm switchover";
const LOGS: &str = "there are several logs:
  HSM events     ctool hsm events, ctool request history
  HA events      ctool ha events
  the services   journalctl -u 'coordinatool*'
  a bug report   ctool support-bundle";
const USAGE: &str = "there are several reports:
  free space     lfs df -h
  used space     ctool du, ctool du --by user
  offline data   ctool file list --recursive --summary DIR
  single files   ctool find
  a bug report   ctool support-bundle";
const STATUS_OF_ONE: &str = "the command depends on the object:
  a file         ctool file list FILE, ctool file explain FILE
  a mover        ctool mover list
  a server       ctool ha status, ctool ha history HOST
  a file system  ctool fs show NAME";
const REMOVE_COPIES: &str = "`ctool file remove` deletes a file's copy in the archive, and \
    `ctool file release` frees its space in Lustre";
const CANCEL: &str = "`ctool request cancel` cancels HSM requests, and `ctool job cancel` an HA command";
const MOVER_UNIT: &str = "a mover connects by itself when its unit coordinatool-native-mover@ starts; before \
    you stop it, run `ctool mover drain MOVER --wait`";
const PURGE: &str = "a purge is a rule in the policy file; see `ctool policy status`, `ctool policy preview` \
    and `ctool find --purge`";

/// Pairs of a pattern and its advice. The advice is printed after "is not a command".
pub(super) const ADVICE: &[(&str, &str)] = &[
    ("config|conf|configure", SHOW_CONFIGURATION),
    ("hsm|policy config", SHOW_CONFIGURATION),
    ("config|conf check|validate|test|verify", CHECK_CONFIGURATION),
    ("check|validate|test config", CHECK_CONFIGURATION),
    ("hsm check|validate", CHECK_CONFIGURATION),
    ("validate|check-config|configtest", CHECK_CONFIGURATION),
    ("reload|reconfigure", RELOAD),
    ("config|policy|hsm reload|reconfigure", RELOAD),
    ("start|stop|restart", START_OR_STOP),
    ("hsm|service|cluster start|stop|restart", START_OR_STOP),
    ("ha|resource|fs|site|policy restart", START_OR_STOP),
    ("resource stop|disable", START_OR_STOP),
    ("site stop|down|up", START_OR_STOP),
    ("fs mount|umount|unmount", START_OR_STOP),
    ("pause|suspend|maintenance", OUT_OF_SERVICE),
    ("resume _", OUT_OF_SERVICE),
    ("hsm|ha enable|disable", OUT_OF_SERVICE),
    ("ha pause|suspend|offline", OUT_OF_SERVICE),
    ("ha|cluster|node maintenance on|off|enable|disable", OUT_OF_SERVICE),
    ("cluster|node|hsm|site maintenance", OUT_OF_SERVICE),
    ("failover|migrate", FAIL_OVER),
    ("ha|hsm failover|switch", FAIL_OVER),
    ("hsm takeover|standby", FAIL_OVER),
    ("stonith", FAIL_OVER),
    ("node|host fence", FAIL_OVER),
    ("resource ban", FAIL_OVER),
    ("ha unfence", "run `ctool ha power on HOST`, and then `ctool ha reset HOST`"),
    ("ha|node|host reboot", "run `ctool ha deactivate HOST`, reboot it, and run `ctool ha activate HOST`"),
    ("log|logs|journal|dmesg", LOGS),
    ("policy|mover log|logs", LOGS),
    ("df|usage|report|rbh-report|quota|space", USAGE),
    ("fs|hsm|policy df|usage|report", USAGE),
    ("status _", STATUS_OF_ONE),
    ("state|stat|info _", STATUS_OF_ONE),
    ("ha|hsm|mover|node status|show _", STATUS_OF_ONE),
    ("hsm_remove|rm|delete", REMOVE_COPIES),
    ("file|hsm|copy delete|rm|remove|purge|evict", REMOVE_COPIES),
    ("scancel|kill|abort", CANCEL),
    ("request|queue|job kill|abort|delete|rm|clear|stop", CANCEL),
    ("queue cancel", CANCEL),
    ("queue retry", "run `ctool request retry`"),
    ("request|queue requeue|resubmit", "run `ctool request retry`"),
    ("mover add|start|stop|restart|remove|rm", MOVER_UNIT),
    ("purge", PURGE),
    ("policy purge", PURGE),
    ("policy start|apply|trigger", "`ctool policy run` starts a run, and `ctool policy resume` ends a pause"),
    ("policy stop", "run `ctool policy pause`"),
    ("policy add|edit|create", "edit /etc/coordinatool/policy.yaml, then run `ctool policy check`"),
    ("job log|logs", "`ctool job show ID` lists the steps, and `ctool job output ID STEP` prints one"),
    ("fs fsck", "run `ctool fs check`"),
    ("fs set|set_param", "run `ctool fs param set`"),
    ("set_param|get_param", "run `ctool fs param --help`"),
    ("fs add|add-ost|grow", "add the targets to the file system's file, and run `ctool fs extend`"),
    ("mkfs|format", "draft a file system with `ctool fs discover`, and run `ctool fs create`"),
    ("web|ui|gui|dashboard", "the web UI is the program coordinatool-web; `ctool status` shows its host"),
    ("resource|node|host|cluster _", "resources and hosts belong to `ctool ha`; run `ctool ha --help`"),
    ("init|bootstrap|install|deploy", "`ctool setup` sets up a site from one file"),
];
