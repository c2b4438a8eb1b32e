"""The command line of the soak test."""

import argparse
import random
import shlex
from dataclasses import dataclass
from pathlib import Path

from model import Area
from schedule import Roles

# The directory in Lustre, and the age of the purge rule, as in site-settings.yaml.
TEST_DIRECTORY = "soak"
PURGE_AGE_SECONDS = 60

DESCRIPTION = """\
Breaks a TEST site while users work, and then REFORMATS its file system and recovers it from the archive.
Run it on a host that is not part of the site. See docs/internals/soak.md.
"""
EXIT_CODES = "Exit codes: 0 passed, 1 failed, 2 wrong options, 3 nothing failed, but something was not run."

ROLES = {
    "servers": "the metadata and object servers",
    "managers": "the HA managers",
    "hsm": "the hosts of the HSM daemons",
    "movers": "the hosts of coordinatool-mover and lhsmtool_posix",
    "policy": "the hosts of the policy engines",
    "users": "Lustre clients with Python 3.6 or later and rsync, on which the users work",
}
COMMANDS = {
    "crash": "crashes the host $1, or cuts its power; it need not return",
    "power-on": "powers the host $1 on, unless it is on",
    "freeze": "suspends the host $1",
    "thaw": "resumes the host $1, and succeeds also if that host was fenced meanwhile",
    "hang-archive": "makes calls to the archive hang",
    "resume-archive": "lets these calls continue",
    "upgrade": "installs the new packages on the host $1, and restarts nothing",
    "reformat": "replaces the file system with an empty one, enables HSM, and mounts it on all clients",
    "check-disks": "fails if the storage has seen a target mounted twice",
}
PAIRS = [("crash", "power-on"), ("freeze", "thaw"), ("hang-archive", "resume-archive")]


@dataclass(frozen=True)
class Options:
    fsname: str
    mount: str
    archive: str
    roles: Roles
    on: list[str]
    # The site's shell commands, by their keys in COMMANDS.
    commands: dict[str, str]
    restore: str | None
    seed: int
    rounds: int
    patience: int
    pause: float
    uid: int
    max_fill_bytes: int
    output: Path

    def archive_of(self, area: Area) -> str:
        return f"{self.archive}/{area.value}"


def host_list(text: str) -> list[str]:
    hosts = text.split(",")
    if not all(hosts):
        raise argparse.ArgumentTypeError("expected host names, separated by commas")
    return hosts


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("expected a positive number")
    return int(text)


def build_parser() -> argparse.ArgumentParser:
    """Abbreviations are off, so that the confirmation must be typed in full."""
    parser = argparse.ArgumentParser(description=DESCRIPTION, epilog=EXIT_CODES, allow_abbrev=False)
    add = parser.add_argument
    add("--destroy-file-system", required=True, metavar="FSNAME", help="confirms that its data may be lost")
    add("--mount", required=True, metavar="DIR", help="its mount point on all clients")
    add("--archive", required=True, metavar="DIR", help="the directory that has `native` and `posix`")
    add("--output", required=True, type=Path, metavar="DIR", help="a new directory for the report")
    add("--seed", type=int, default=random.randrange(10**6), help="selects the faults (default: random)")
    add("--rounds", type=positive, default=1, help="each has all faults, and takes about 15 minutes")
    add("--patience", type=positive, default=900, metavar="SECONDS", help="for each expected state (900)")
    add("--pause", type=float, default=1.0, metavar="SECONDS", help="between a user's operations (1)")
    add("--uid", type=positive, default=65534, help="owns the files; the policy host must know it (65534)")
    add("--max-fill", type=positive, default=20, metavar="GIB", help="a roomier archive is not filled (20)")

    add = parser.add_argument_group("hosts, separated by commas").add_argument
    for role, text in ROLES.items():
        add(f"--{role}", required=True, type=host_list, metavar="HOSTS", help=text)
    add("--web", type=host_list, default=[], metavar="HOSTS", help="the hosts of the web UI")
    add("--redis", type=host_list, metavar="HOSTS", help="the hosts of redis (default: the managers)")

    add = parser.add_argument_group("shell commands; a fault that lacks its command is not run").add_argument
    add("--on", default="ssh", metavar="COMMAND", help="runs `COMMAND HOST LINE` as root (default: ssh)")
    for name, text in COMMANDS.items():
        add(f"--{name}", dest=name, metavar="COMMAND", help=text)
    add("--restore", metavar="COMMAND", help="restores the file $1; only for the embedded Lustre")
    return parser


def parse_options() -> Options:
    parser = build_parser()
    given = parser.parse_args()
    commands = {name: vars(given)[name] for name in COMMANDS if vars(given)[name]}
    for first, second in PAIRS:
        if (first in commands) != (second in commands):
            parser.error(f"--{first} and --{second} need each other")
    if given.output.exists():
        parser.error(f"{given.output} exists; name a new directory")

    hosts = {role: vars(given)[role] for role in ROLES}
    return Options(
        fsname=given.destroy_file_system,
        mount=given.mount.rstrip("/"),
        archive=given.archive.rstrip("/"),
        roles=Roles(**hosts, web=given.web, redis=given.redis or given.managers),
        on=shlex.split(given.on),
        commands=commands,
        restore=given.restore,
        seed=given.seed,
        rounds=given.rounds,
        patience=given.patience,
        pause=given.pause,
        uid=given.uid,
        max_fill_bytes=given.max_fill << 30,
        output=given.output,
    )
