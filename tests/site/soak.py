#!/usr/bin/python3 -B
"""Sets up the simulated site of lab.py for the soak test, and runs that test on it.

tests/soak.sh builds the packages and runs this. Other options, such as --seed and --rounds,
go to tests/acceptance/soak/run.py. The directory with the report and the logs is kept.
"""

import argparse
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import lab
import layout
from driver import SITE_FILE, Failure, Site, wait
from layout import ARCHIVE, LAB, MOUNT

SOAK = Path(__file__).resolve().parents[1] / "acceptance/soak"
ARCHIVE_BYTES = 256 << 20
PATIENCE_SECONDS = 420
USER_HOST = "login1"
POSIX_HOST = "mover2"
MOVERS = ["mover1", "mover2"]
CLIENTS = [*layout.HSM_HOSTS, USER_HOST]

# The mock copytool keeps its copies in one directory. This gives them the places and the mtimes that
# lhsmtool_posix would have given them. It finds no file in the archive of the real program.
CONVERT_MOCK_ARCHIVE = f"""\
cd {ARCHIVE}/posix && shopt -s nullglob && for fid in 0x*:0x0; do
    IFS=: read -r sequence object _ <<<"$fid"
    directory=$(printf %04x $(((sequence ^ object) & 0xffff)))
    file={MOUNT}/.lustre/fid/$fid
    [[ ! -e $file ]] || touch --date="@$(stat --format=%Y "$file")" "$fid"
    mkdir -p "$directory" && mv "$fid" "$directory" || exit
done"""


def apply_settings(site: Site) -> None:
    """site-settings.yaml replaces the keys that follow `fencing`, and `archive`."""
    kept = site.read("mgmt1", SITE_FILE).partition("\nha:")[0].replace(f"\narchive: {ARCHIVE}\n", "\n")

    # The warning about a fenced server lasts for this window, which must therefore be shorter than the patience.
    settings = (SOAK / "site-settings.yaml").read_text().replace("window: 10m", "window: 3m")
    site.write("mgmt1", SITE_FILE, f"{kept}\n{settings}")
    site.setup("apply -y")


def set_up(site: Site, copytool: Path, libraries: list[Path]) -> None:
    site.run(
        "mds1",
        "lctl set_param -P mdt.*.hsm_control=enabled mdt.*.hsm.max_requests=1000 mdt.*.hsm.loop_period=1",
    )
    site.run("mds1", f"lctl --device {layout.FSNAME}-MDT0000 changelog_register")
    site.run("mover1", f"mkdir {ARCHIVE}/native {ARCHIVE}/posix")
    site.setup("init")
    site.write("mgmt1", "/etc/coordinatool/site-secrets/bmc-password", layout.BMC_PASSWORD)
    apply_settings(site)
    site.ctool(f"fs import {layout.FSNAME} -y")
    wait("all standbys are ready", site.has_all_standbys)

    start_copytool(site, copytool, libraries)

    # A bind mount inherits `relatime`, with which the purge would miss the users' reads.
    bind = f'mount --bind {LAB}/lustre "$2"'
    strict = f'{bind} && exec mount -o remount,bind,strictatime "$2"'
    site.edit(USER_HOST, "/usr/sbin/mount.lustre", f"exec {bind}", strict)
    site.run(USER_HOST, f"umount {MOUNT} && mount {MOUNT}")
    site.install_packages(USER_HOST, "coordinatool-client")
    site.run(USER_HOST, "systemctl enable coordinatool-mount@mnt-lustre")


def start_copytool(site: Site, copytool: Path, libraries: list[Path]) -> None:
    directory = site.lab / "copytool"
    directory.mkdir()
    shutil.copy(copytool, directory / "lhsmtool_posix")
    for library in libraries:
        shutil.copy(library, directory)
    (directory / "liblustreapi.so.1").symlink_to(LAB / "programs/liblustreapi.so")

    settings = [
        f"COPYTOOL={LAB}/copytool/lhsmtool_posix --hsm-root {ARCHIVE}/posix --archive 2",
        f"COORDINATOOL_CLIENT_ID={POSIX_HOST}-posix",
        f"LD_LIBRARY_PATH={LAB}/copytool",
        f"LUSTRE_SIM_CLIENT={layout.number(POSIX_HOST)}",
    ]
    site.install_packages(POSIX_HOST, "coordinatool-lib")
    site.write(POSIX_HOST, "/etc/sysconfig/coordinatool-mover.mnt-lustre", "\n".join(settings) + "\n")
    site.run(POSIX_HOST, "systemctl enable --now coordinatool-mover@mnt-lustre")


def follow_mdt(site: Site) -> None:
    """Stops the embedded MDT while no mock server has its target, so that users feel the faults of an MDS."""
    control = [f"{site.lab}/programs/lustre-sim", "-C", f"{site.lab}/lustre", "mdt"]
    server = site.mounted().get("MDT0000")
    while True:
        time.sleep(0.2)
        previous, server = server, site.mounted().get("MDT0000")
        if server != previous and previous:
            subprocess.run([*control, "stop", "0"], check=False)
        if server != previous and server:
            subprocess.run([*control, "start", "0"], check=False)


def site_commands(site: Site) -> dict[str, str]:
    on, switch, inside = (shlex.quote(str(site.lab / name)) for name in ("on", "switch", "inside"))
    directory = shlex.quote(str(site.lab))
    archive_server = (site.lab / "archive-server.pid").read_text()

    # The lab has one version of the packages, so the upgrade installs that again.
    upgrade = (
        "dpkg --force-confold --install $(dpkg --get-selections 'coordinatool*' | "
        f"sed -E 's,\\s.*,_*.deb,; s,^,{LAB}/packages/,')"
    )

    def on_clients(line: str) -> str:
        return " && ".join(f"{on} {host} {line}" for host in CLIENTS)

    reformat = [
        f"{on} {POSIX_HOST} {shlex.quote(CONVERT_MOCK_ARCHIVE)}",
        on_clients(f"umount {MOUNT}"),
        f"{switch} reformat",
        f"{on} mds1 'lctl set_param -P mdt.*.hsm_control=enabled mdt.*.hsm.loop_period=1'",
        on_clients(f"mount {MOUNT}"),
    ]
    return {
        "on": on,
        "crash": f'{switch} off "$1"',
        "power-on": f'{switch} on "$1"',
        "freeze": f'{switch} freeze "$1"',
        "thaw": f'{switch} thaw "$1"',
        "hang-archive": f"{inside} kill -STOP {archive_server}",
        "resume-archive": f"{inside} kill -CONT {archive_server}",
        "upgrade": f'{on} "$1" {shlex.quote(upgrade)}',
        "reformat": " && ".join(reformat),
        "check-disks": f"! grep VIOLATION {directory}/site/ledger && ! grep . {directory}/violations",
        "restore": 'lustre-sim read "$1" >/dev/null',
    }


def run_soak(site: Site, arguments: list[str]) -> int:
    hosts = {
        "servers": layout.SERVERS,
        "managers": layout.MANAGERS,
        "hsm": ["hsm1", "hsm2"],
        "movers": MOVERS,
        "policy": ["policy1"],
        "web": ["mgmt1"],
        "users": [USER_HOST],
    }
    options = {
        "destroy-file-system": layout.FSNAME,
        "mount": MOUNT,
        "archive": ARCHIVE,
        "output": str(site.lab / "soak"),
        "patience": str(PATIENCE_SECONDS),
        **{role: ",".join(names) for role, names in hosts.items()},
        **site_commands(site),
    }
    threading.Thread(target=follow_mdt, args=(site,), daemon=True).start()
    words = [f"--{name}={value}" for name, value in options.items()]
    command = ["setpriv", "--pdeathsig", "KILL", str(SOAK / "run.py"), *words, *arguments]
    return subprocess.run(command, check=False).returncode


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    lab.add_options(parser)
    parser.add_argument("--lab", type=Path, help="the directory of a lab.py that runs with --archive-bytes")
    parser.add_argument("--copytool", type=Path, help="Lustre's lhsmtool_posix (default: the mock copytool)")
    parser.add_argument("--library", type=Path, action="append", default=[], help="a library that it needs")
    options, arguments = parser.parse_known_args()
    lab.exit_on_sigterm()

    def work(directory: Path) -> int:
        site = Site(directory)
        if not (directory / "copytool").exists():
            set_up(site, options.copytool or options.programs / "lustre-sim-copytool", options.library)
        return run_soak(site, arguments)

    directory = (options.lab or Path(tempfile.mkdtemp(prefix="soak-"))).resolve()
    print(f"`journalctl -D {directory}/logs/HOST` shows a host's log.", flush=True)
    try:
        if options.lab:
            sys.exit(work(directory))
        packages = lab.packages_of_build(options.build)
        with lab.running(directory, options.programs, options.build, packages, ARCHIVE_BYTES):
            sys.exit(work(directory))
    except Failure as failure:
        sys.exit(f"FAILED to set up the site: {failure}")


if __name__ == "__main__":
    main()
