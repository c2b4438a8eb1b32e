"""The hosts and disks of the simulated site."""

MANAGERS = ["mgmt1", "mgmt2", "mgmt3"]
SERVERS = ["mds1", "mds2", "oss1", "oss2", "oss3", "oss4"]
LUSTRE_CLIENTS = ["hsm1", "hsm2", "mover1", "mover2", "mover3", "policy1", "login1"]
# mgmt4, oss5, oss6 and mover3 are spare hosts, and login1 is for users.
HOSTS = [*MANAGERS, "mgmt4", *SERVERS, "oss5", "oss6", *LUSTRE_CLIENTS]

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


def number(host: str) -> int:
    return HOSTS.index(host) + 1


def address(host: str) -> str:
    """198.18.0.0/15 is reserved for testing."""
    return f"198.18.0.{number(host)}"


def is_server(host: str) -> bool:
    return host.startswith(("mds", "oss"))
