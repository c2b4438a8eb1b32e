//! The groups of tests that `tests/run.sh` can select, and what each group needs.

use super::tools::Tool;
use crate::debian::Requirement::{self, File, Program};

/// Tests that are built and run together.
pub struct Area {
    pub name: &'static str,
    pub tests: TestPrograms,
    /// The programs that the tests start, in groups.
    pub programs: &'static [&'static [&'static str]],
    pub packages: &'static [Requirement],
    pub tools: &'static [Tool],
}

pub enum TestPrograms {
    /// The programs that `cargo test --workspace` runs.
    Default,
    /// Programs that have `test = false` in their manifest, because they take long or need more than a compiler.
    Named(&'static [&'static str]),
}

impl Area {
    pub fn named_tests(&self) -> &'static [&'static str] {
        match self.tests {
            TestPrograms::Default => &[],
            TestPrograms::Named(names) => names,
        }
    }
}

const LUSTRE: &[&str] = &["lustre-sim", "lustre-sim-copytool"];
const DAEMON: &[&str] = &["coordinatool", "coordinatool-client", "ctool"];
const AGENT: &[&str] = &["coordinatool-agent", "halo"];
const MOVER: &[&str] = &["coordinatool-mover"];
const POLICY: &[&str] = &["coordinatool-policy"];
const OBSERVER: &[&str] = &["coordinatool-observer"];
const WEB: &[&str] = &["coordinatool-web"];
const MOCK_SERVERS: &[&str] = &["lustre-sim-site"];

const CURL: Requirement = Program("curl", "curl");
const ETCD: Requirement = Program("etcd", "etcd-server");
const ETCDCTL: Requirement = Program("etcdctl", "etcd-client");
const FAKETIME: Requirement = Program("faketime", "faketime");
const IP: Requirement = Program("ip", "iproute2");
const MOUNT: Requirement = Program("mount", "mount");
const NFT: Requirement = Program("nft", "nftables");
const REDIS: Requirement = Program("redis-server", "redis-server");
const RESOURCE_AGENTS: Requirement = File("/usr/lib/ocf/resource.d/heartbeat/Dummy", "resource-agents");
const SCRIPT: Requirement = Program("script", "bsdutils");
const SENTINEL: Requirement = Program("redis-sentinel", "redis-sentinel");

/// What runs if no area is named. It must pass for an ordinary user who has only Rust and a C compiler.
pub const QUICK: &Area = &Area {
    name: "quick",
    tests: TestPrograms::Default,
    programs: &[LUSTRE, DAEMON, AGENT, MOVER, POLICY, OBSERVER, WEB],
    packages: &[],
    tools: &[],
};

/// The areas that CI runs for every change.
pub const AREAS: &[Area] = &[
    Area {
        name: "hsm",
        tests: TestPrograms::Named(&["hsm", "daemon", "lustre_sim"]),
        programs: &[LUSTRE, DAEMON, AGENT, MOVER, OBSERVER],
        packages: &[CURL, IP, MOUNT, REDIS, SCRIPT, SENTINEL],
        tools: &[Tool::Minio, Tool::OpenApiClient],
    },
    Area {
        name: "mover",
        tests: TestPrograms::Named(&["mover", "preload", "s3"]),
        programs: &[LUSTRE, DAEMON, MOVER],
        packages: &[
            CURL,
            Program("ceph-mon", "ceph-mon"),
            Program("ceph-osd", "ceph-osd"),
            Program("radosgw", "radosgw"),
        ],
        tools: &[Tool::Minio, Tool::SeaweedFs],
    },
    Area {
        name: "policy",
        tests: TestPrograms::Named(&["policy", "postgresql"]),
        programs: &[LUSTRE, DAEMON, MOVER, POLICY],
        packages: &[
            CURL,
            FAKETIME,
            REDIS,
            File("/usr/sbin/slurmctld", "slurmctld"),
            File("/usr/sbin/slurmd", "slurmd"),
            Program("munge", "munge"),
            Program("pg_ctlcluster", "postgresql"),
            Program("sbatch", "slurm-client"),
        ],
        tools: &[Tool::Minio, Tool::OpenApiClient],
    },
    Area {
        name: "ha",
        tests: TestPrograms::Named(&["ha"]),
        programs: &[LUSTRE, DAEMON, AGENT, MOCK_SERVERS],
        packages: &[
            CURL,
            ETCD,
            ETCDCTL,
            FAKETIME,
            IP,
            MOUNT,
            NFT,
            RESOURCE_AGENTS,
            Program("fence_ipmilan", "fence-agents"),
            Program("ipmi_sim", "openipmi"),
            Program("ipmitool", "ipmitool"),
            Program("modprobe", "kmod"),
            Program("openssl", "openssl"),
            Program("powermand", "powerman"),
        ],
        tools: &[Tool::OpenApiClient],
    },
    Area {
        name: "web",
        tests: TestPrograms::Named(&["page", "observer"]),
        programs: &[LUSTRE, DAEMON, AGENT, MOVER, POLICY, OBSERVER, WEB, MOCK_SERVERS],
        packages: &[
            CURL,
            ETCD,
            ETCDCTL,
            IP,
            REDIS,
            Program("chromedriver", "chromium-driver"),
            Program("chromium-headless-shell", "chromium-headless-shell"),
            Program("prometheus", "prometheus"),
            Program("w3m", "w3m"),
        ],
        tools: &[Tool::Axe, Tool::OpenApiClient],
    },
    Area {
        name: "site",
        tests: TestPrograms::Named(&["client", "demo", "docs", "fuzz"]),
        programs: &[LUSTRE, DAEMON, AGENT, MOVER, POLICY, OBSERVER, WEB, MOCK_SERVERS],
        packages: &[
            CURL,
            ETCD,
            ETCDCTL,
            REDIS,
            RESOURCE_AGENTS,
            SCRIPT,
            Program("fence_ipmilan", "fence-agents"),
            Program("fish", "fish"),
            Program("promtool", "prometheus"),
            Program("zsh", "zsh"),
        ],
        tools: &[],
    },
];

/// The tests of the long job `stress`. They keep all processors busy, so `all` does not include them.
const STRESS: &Area = &Area {
    name: "stress",
    tests: TestPrograms::Named(&["stress"]),
    programs: &[LUSTRE, DAEMON, MOVER],
    packages: &[CURL, IP, MOUNT, NFT, REDIS, SENTINEL],
    tools: &[Tool::Minio],
};

/// Returns the quick tests, the areas and the stress tests.
pub fn every() -> impl Iterator<Item = &'static Area> {
    [QUICK].into_iter().chain(AREAS).chain([STRESS])
}

/// Returns the options of two cargo commands that together cover all code. `--all-targets` omits the test programs
/// that have `test = false`.
pub fn every_target() -> [Vec<String>; 2] {
    let named_tests = every().flat_map(Area::named_tests).map(|name| format!("--test={name}"));
    [vec!["--all-targets".to_owned()], named_tests.collect()]
}
