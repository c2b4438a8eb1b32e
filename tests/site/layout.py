"""The hosts and disks of the simulated site."""

from pathlib import Path

MANAGERS = ["mgmt1", "mgmt2", "mgmt3"]
SERVERS = ["mds1", "mds2", "oss1", "oss2", "oss3", "oss4"]
LUSTRE_CLIENTS = ["hsm1", "hsm2", "mover1", "mover2", "mover3", "policy1", "login1"]
# login1 is for users.
HOSTS = [*MANAGERS, "mgmt4", *SERVERS, "oss5", "oss6", *LUSTRE_CLIENTS]
# The hosts of the site file that `ctool setup init` writes.
HSM_HOSTS = ["hsm1", "hsm2", "mover1", "mover2", "policy1"]
SITE_HOSTS = [*MANAGERS, *SERVERS, *HSM_HOSTS]
# These are off until a scenario needs them.
SPARE_HOSTS = ["mgmt4", "oss5", "oss6", "mover3"]
# firewalld is slow, so only one host of each role with a port runs it.
FIREWALL_HOSTS = ["mgmt2", "mds1", "oss1", "hsm1", "policy1"]

# The lab's directory, as the lab and its hosts see it.
LAB = Path("/srv/lab")
BMC_USER = "fence"
BMC_PASSWORD = "bmc-secret"

FSNAME = "lustre"
MOUNT = "/mnt/lustre"
ARCHIVE = "/archive"

# Each target with the servers that see its disk. The first one mounts it.
TARGETS = {
    "MDT0000": ["mds1", "mds2"],
    "OST0000": ["oss1", "oss2"],
    "OST0001": ["oss2", "oss1"],
    "OST0002": ["oss3", "oss4"],
    "OST0003": ["oss4", "oss3"],
}
HOME_SERVERS = {target: hosts[0] for target, hosts in TARGETS.items()}

DAEMON_UNIT = "coordinatool@mnt-lustre"
MOVER_UNIT = "coordinatool-native-mover@mnt-lustre"


def number(host: str) -> int:
    return HOSTS.index(host) + 1


def address(host: str) -> str:
    """198.18.0.0/15 is reserved for testing."""
    return f"198.18.0.{number(host)}"


def is_server(host: str) -> bool:
    return host.startswith(("mds", "oss"))


def device(target: str) -> str:
    return f"/dev/sd{'bcdefgh'[list(TARGETS).index(target)]}"


def packages(host: str) -> list[str]:
    """Returns the packages that docs/start/site.md lists for the host's roles."""
    by_role = {
        "mgmt": ["coordinatool", "coordinatool-policy"],
        "mds": ["coordinatool-agent"],
        "oss": ["coordinatool-agent"],
        "hsm": ["coordinatool"],
        "mover": ["coordinatool-mover"],
        "policy": ["coordinatool-policy"],
    }
    if host == "login1":
        return []
    web = ["coordinatool-web"] if host == "mgmt1" else []
    return ["coordinatool-client", *by_role[host.rstrip("0123456789")], *web]
