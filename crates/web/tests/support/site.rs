//! A simulated site with two file systems. `testfs0` has the embedded Lustre, an HSM daemon, a policy engine,
//! and four servers under the HA manager. `scratch` has a configurable number of OSTs on server pairs with a
//! mock Pacemaker. All coordinatool programs are the real ones and use TLS certificates.

use std::fmt::Write;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use coordinatool_tls::pki::Role;
use coordinatool_tls::pki::authority::{Authority, Request as Issue};
use coordinatool_web::history::History;
use coordinatool_web::metrics::ObjectKind;
use coordinatool_web::time::now;
use harness::demo::{PROJECTS, Users};
use harness::ha::{Cluster, GroupShape, Shape};
use harness::policy::Engine;
use harness::{
    Daemon, FileSet, Mover, MoverSettings, Process, Request, Settings, Testbed, TestbedSettings,
    write_program,
};
use parking_lot::Mutex;

use super::job_files;
use super::lustre_files::{Target, load, write};
use super::page::WebUi;
use super::{logged, policy, program, spawn};

pub const SLOW_OST: &str = super::lustre_files::SLOW_OST;
pub const HOSTS: [&str; 4] = ["mds1", "mds2", "oss1", "oss2"];
/// The home host of each group is the entry of `HOSTS` with the same index.
pub const GROUPS: [&str; 4] = ["testfs0-MDT0000", "testfs0-MDT0001", "testfs0-OST0000", "testfs0-OST0001"];
/// While a server's root directory has this file, its observer does not run.
const OBSERVER_STOPPED_FILE: &str = "observer-stopped";
/// A name and a URL for each type of page.
pub const PAGES: [(&str, &str); 31] = [
    ("dashboard", "/"),
    ("file-system", "/fs?name=testfs0"),
    ("heat", "/heat"),
    ("heat-operations", "/heat?figure=each_operation"),
    ("heat-placement", "/heat?figure=placement"),
    ("target", "/target?name=testfs0-OST0001"),
    ("servers", "/servers"),
    ("server", "/server?name=oss1"),
    ("storage", "/storage"),
    ("quotas", "/quotas"),
    ("data", "/data"),
    ("data-owners", "/data?usage=owners"),
    ("data-history", "/data/history?name=testfs0"),
    ("data-largest", "/data/largest?name=testfs0"),
    ("data-preview", "/data/preview?name=testfs0&rule=cold"),
    ("data-undelete", "/data/undelete?name=testfs0"),
    ("widget", "/widget?figure=write&chart=area&by=server"),
    ("hsm", "/hsm"),
    ("ha", "/ha"),
    ("configure", "/configure"),
    ("new-file-system", "/configure/new"),
    ("logs", "/logs"),
    ("commands", "/commands"),
    ("jobs", "/jobs"),
    ("job", "/job?name=wrf.exe.1041"),
    ("user", "/user?name=1041"),
    ("client", "/client?name=10.1.0.2@o2ib"),
    ("events", "/events"),
    ("alerts", "/alerts"),
    ("incidents", "/incidents"),
    ("planned", "/planned"),
];

#[derive(Clone, Copy)]
pub struct Plan {
    /// Total number of OSTs in both file systems. The minimum is 2, the OSTs of `testfs0`.
    pub osts: usize,
    /// Hours of synthetic history to generate.
    pub hours: u64,
    /// Text that is used as a job id and as the hint of the failed requests.
    pub text: &'static str,
    /// Whether the observers read all sources every 5 s, instead of up to once a minute.
    pub short_periods: bool,
}

pub struct Site<'a> {
    pub page: &'a WebUi,
    pub cluster: &'a Mutex<Cluster>,
    /// Two files whose archive requests have failed.
    pub failed: FileSet<'a>,
    /// The manager's API address. `daemon` is the HSM daemon's.
    pub manager: String,
    pub daemon: String,
    bed: &'a Testbed,
    movers: Mutex<[Mover<'a>; 2]>,
}

impl Plan {
    /// Starts the site, calls `visit`, and stops the site.
    pub fn run(self, visit: impl FnOnce(&Site<'_>)) {
        let mut page = WebUi::new();
        let mut cluster = Cluster::with_site(shape());
        let bed = TestbedSettings::new("web").mounts(3).start();
        let tls = page.directory.join("ca");
        let authority = Authority::create(&tls, "demo").unwrap();
        authority.issue(&Issue::new("web", Role::Web)).unwrap();
        authority
            .issue(&Issue {
                addresses: vec![cluster.address().parse().unwrap(), bed.address().ip()],
                ..Issue::new("api", Role::Server)
            })
            .unwrap();
        let engine = format!("{}:5128", bed.address().ip());
        let policy = policy::api_settings(&engine, &tls) + policy::RULES;
        let tls = tls.display();
        let manager = format!("{}:5126", cluster.address());
        let daemon = format!("{}:5125", bed.address().ip());

        let mut servers = Servers::new(self, &page, &authority, cluster.address());
        servers.write_history(&History::open(&page.state()).unwrap());
        cluster.reshape(|shape| {
            shape.manager_arguments.extend([format!("--api-listen={manager}"), format!("--tls-dir={tls}")])
        });
        cluster.start_agents();
        cluster.start_manager();
        cluster.wait_placed(&GROUPS.into_iter().zip(HOSTS).collect::<Vec<_>>());

        let settings = format!(
            "api_listen {daemon}\nweb operate\nfair_share uid\ncount_bytes on\ntls_ca {tls}/ca.crt\n\
             tls_cert {tls}/api.crt\ntls_key {tls}/api.key"
        );
        let _daemon = Daemon::start(&bed, &Settings::new().line("max_archive 2").line(settings));
        let failed = fail_archives(&bed, self.text);
        let movers = Mutex::new(start_movers(&bed, "--delay-ms=1000"));
        (0..).zip(PROJECTS).for_each(|(mdt, project)| bed.lustre().make_directory(project, mdt));
        policy::create_files(&bed);
        let _engine = Engine::start(&bed, &policy);
        let _users = Users::start(&bed);

        let cluster = Mutex::new(cluster);
        servers.step(&cluster);
        let mut config = format!(
            "ha: {manager}\nhsm: {daemon}\npolicy: {engine}\ncertificate: ca/web.crt\nobserve_tls: yes\n"
        );
        // Omit the first server. It uses the default port, so the web UI must discover it through the
        // manager.
        servers.all[1..]
            .iter()
            .for_each(|server| writeln!(config, "observe: {}={}", server.name, server.address).unwrap());
        page.start(&config);
        std::thread::scope(|scope| {
            let (_running, ended) = channel::<()>();
            let cluster = &cluster;
            scope.spawn(move || {
                while ended.recv_timeout(Duration::from_millis(500 + self.osts as u64))
                    == Err(RecvTimeoutError::Timeout)
                    && !harness::demo::is_ending()
                {
                    servers.step(cluster);
                }
            });
            visit(&Site { page: &page, cluster, failed, manager, daemon, bed: &bed, movers });
        });
    }
}

fn shape() -> Shape {
    // Use long timeouts, because a browser can occupy the CPUs for several seconds.
    let settings = [
        ("web", "administer"),
        ("heartbeat_interval", "500ms"),
        ("detection_time", "6s"),
        ("fresh_time", "4s"),
        ("proof_age", "5s"),
        ("monitor_interval", "5s"),
    ];
    let mut shape =
        settings.into_iter().fold(Shape::hosts(HOSTS.len()), |shape, (key, value)| shape.set(key, value));
    for (number, group) in GROUPS.into_iter().enumerate() {
        shape.hosts[number].0 = HOSTS[number].to_owned();
        shape.groups.push(GroupShape {
            children: Vec::new(),
            ..GroupShape::new(group, HOSTS[number], &[HOSTS[number ^ 1]])
        });
    }
    shape
}

fn start_movers<'a>(bed: &'a Testbed, argument: &str) -> [Mover<'a>; 2] {
    [1, 2].map(|number| {
        MoverSettings::new(bed, &format!("mover{number}"), number).argument(argument).start(bed)
    })
}

fn fail_archives<'a>(bed: &'a Testbed, hint: &str) -> FileSet<'a> {
    let mut mover = MoverSettings::new(bed, "mover2", 2).argument("--fail=27").start(bed);
    let files = FileSet::create(bed, 0..2);
    files.archive(&Request::data(hint));
    files.wait_ended();
    bed.wait("the daemon to complete the failed requests", || {
        bed.status().is_some_and(|status| harness::known(&status) == 0)
    });
    mover.stop();
    files
}

struct Server {
    name: String,
    address: String,
    root: PathBuf,
    observer: Option<Process>,
    /// Busy and idle CPU ticks.
    ticks: [f64; 2],
}

struct Servers {
    plan: Plan,
    all: Vec<Server>,
    /// The targets of [`GROUPS`] come first.
    targets: Vec<Target>,
    directory: PathBuf,
    last_step: Instant,
}

impl Servers {
    fn new(plan: Plan, page: &WebUi, authority: &Authority, address: &str) -> Self {
        let osts = plan.osts - 2;
        let scratch = (0..osts.min(2))
            .map(|mdt| format!("scratch-MDT{mdt:04x}"))
            .chain((0..osts).map(|ost| format!("scratch-OST{ost:04x}")));
        let mut targets: Vec<_> = GROUPS
            .map(String::from)
            .into_iter()
            .chain(scratch)
            .map(|name| Target::new(name, now()))
            .collect();
        let names = HOSTS
            .map(String::from)
            .into_iter()
            .chain((0..2 * osts.div_ceil(64)).map(|number| format!("oss{}", 11 + number)));
        let mut all = Vec::new();
        for (number, name) in names.enumerate() {
            authority.issue(&Issue::new(&name, Role::Agent)).unwrap();
            let root = page.directory.subdirectory(format!("{name}/bin")).with_file_name("");
            write(root.join("sys/fs/lustre/health_check"), "healthy");
            super::journal::install(&root);
            write(root.join("sys/fs/lustre/version"), "2.15.5");
            write(root.join("proc/meminfo"), "MemTotal: 1000 kB\nMemAvailable: 600 kB");
            write_program(
                &root.join("bin/lnetctl"),
                &format!("#!/bin/sh\necho '- nid: 10.1.1.{}@o2ib\n  status: up'\n", number + 1),
            );
            all.push(Server {
                name,
                address: format!("{address}:{}", 32221 + number),
                root,
                observer: None,
                ticks: [0.0; 2],
            });
        }
        let mut resources = vec![String::new(); all.len() / 2];
        for (number, target) in targets.iter_mut().enumerate() {
            let home =
                if number < HOSTS.len() { number } else { HOSTS.len() + number % (all.len() - HOSTS.len()) };
            [home, home ^ 1].into_iter().for_each(|server| target.attach(&all[server].root, number));
            target.place(Some(all[home].root.clone()), now());
            super::journal::write_history(&all[home].root, &target.name, number);
            let id = &target.name;
            let node = &all[home].name;
            resources[home / 2] += &format!(
                r#"<resource id="{id}" resource_agent="ocf:lustre:Lustre" role="Started" managed="true"><node name="{node}"/></resource>"#
            );
        }
        for (pair, resources) in all.chunks(2).zip(resources).skip(HOSTS.len() / 2) {
            let nodes =
                [0, 1].map(|node| format!(r#"<node name="{}" online="true"/>"#, pair[node].name)).concat();
            let script = format!(
                "#!/bin/sh\necho '<crm_mon><nodes>{nodes}</nodes><resources>{resources}</resources></crm_mon>'\n"
            );
            pair.iter().for_each(|server| write_program(&server.root.join("bin/crm_mon"), &script));
        }
        Self { plan, all, targets, directory: page.directory.path().to_owned(), last_step: Instant::now() }
    }

    fn write_history(&self, history: &History) {
        let end = now();
        job_files::write_history(
            &history.activity,
            &self.targets,
            &job_files::site_jobs(self.plan.text),
            end,
        );
        for at in
            (end - self.plan.hours * 3600..end - 3600).step_by(300).chain((end - 3600..end + 30).step_by(10))
        {
            for target in &self.targets {
                history
                    .record(
                        target.kind,
                        &target.name,
                        at,
                        &target.kind.values(|metric| Some(target.metric(metric, at))),
                    )
                    .unwrap();
            }
            let busy = load("HSM", at) as f32;
            history
                .record(
                    ObjectKind::Hsm,
                    "testfs0",
                    at,
                    &[(12.0 * busy).round(), 5.0, 10.0 * busy, 4e4 * busy, 3.0 * busy, 2.0],
                )
                .unwrap();
            for Server { name, .. } in &self.all {
                history
                    .record(
                        ObjectKind::Server,
                        name,
                        at,
                        &[load(name, at) as f32, 0.4, 32.0 * load(name, at) as f32],
                    )
                    .unwrap();
            }
        }
    }

    /// Advances the simulation: moves the targets to where the agents have started them, updates the
    /// statistics, and runs each server's programs only while it is powered on.
    fn step(&mut self, cluster: &Mutex<Cluster>) {
        let seconds = std::mem::replace(&mut self.last_step, Instant::now()).elapsed().as_secs_f64();
        let active = cluster.lock().active();
        for target in &mut self.targets[..GROUPS.len()] {
            let host =
                self.all.iter().find(|server| active.contains(&(target.name.clone(), server.name.clone())));
            target.place(host.map(|host| host.root.clone()), now());
        }
        let jobs = job_files::site_jobs(self.plan.text);
        self.targets.iter_mut().for_each(|target| target.work(now(), seconds, &jobs));
        for Server { name, address, root, observer, ticks: [busy, idle] } in &mut self.all {
            let load = load(name, now());
            (*busy, *idle) = (*busy + 3200.0 * load * seconds, *idle + 3200.0 * (1.0 - load) * seconds);
            write(root.join("proc/stat"), format!("cpu  0 0 {busy:.0} {idle:.0} 0 0 0 0"));
            write(root.join("proc/loadavg"), format!("{:.2} 0 0", 32.0 * load));
            let mut cluster = cluster.lock();
            if cluster.is_off(name) || root.join(OBSERVER_STOPPED_FILE).exists() {
                *observer = None;
            } else if observer.is_none() {
                let mut command = program("coordinatool-observer");
                command.env("PATH", root.join("bin")).args(["--listen", address, "--root"]).arg(&root);
                command.arg("--certificate").arg(self.directory.join(format!("ca/{name}.crt")));
                command.args(self.plan.short_periods.then_some("--period=5"));
                logged(observer.insert(spawn(name, command, &self.directory)), "://", "/metrics");
            }
            if HOSTS.contains(&&**name)
                && !cluster.is_off(name)
                && !cluster.directory().join("boot").join(&name).exists()
            {
                cluster.start_agent(name);
            }
        }
    }
}

impl Site<'_> {
    /// Waits until the web UI has two readings of every target, which it needs to compute rates.
    pub fn wait_for_rates(&self) {
        super::wait("the rates of all targets", || {
            let targets = self.page.get("/api/v1/site");
            (targets.contains("\"read\":") && !targets.contains("\"read\":null")).then_some(())
        });
    }

    pub fn stop_observer(&self, server: &str) {
        write(self.page.directory.join(server).join(OBSERVER_STOPPED_FILE), "");
    }

    /// Replaces the movers with ones that fail with ENOSPC.
    pub fn fill_archive(&self) {
        let mut movers = self.movers.lock();
        for mover in &mut *movers {
            mover.stop();
        }
        *movers = start_movers(self.bed, "--fail=28");
    }

    /// Simulates a power failure of a host. The host boots again when it is powered on.
    pub fn crash(&self, host: &str) {
        let mut cluster = self.cluster.lock();
        cluster.power_off(host);
        let _ = std::fs::remove_file(cluster.directory().join("boot").join(host));
    }
}
