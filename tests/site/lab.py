#!/usr/bin/python3 -B
"""Runs a simulated Lustre site on this machine, until it is killed. It needs root.

Each host is a container with its own systemd, and reaches only the other hosts. The file system is mounted,
and the packages are installed, but nothing is configured. These files appear in DIR:

    ready                  exists when all hosts have booted
    on HOST [COMMAND]      runs a command or a shell on a host
    inside COMMAND...      runs a command in the lab's namespaces, but on no host
    switch ACTION HOST...  switches the power on or off. `unplug` also stops the BMC, and `reinstall`
                           erases the disk and boots a new system with the packages. `freeze` and `thaw`
                           suspend and resume a host
    switch reformat        replaces the embedded Lustre with an empty one; unmount it on all hosts first
    logs/HOST              the host's journal, for `journalctl -D`
    logs/setup.log         the output of each `ctool setup` that a scenario has run
"""

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import layout
import lustre
from host import SCRIPTS, Host, ip, run
from layout import LAB

# The directory of the packages that a host installs at its first boot, below the lab's directory.
PACKAGES = "packages"
CGROUP_PREFIX = "coordinatool-site-"
# Each container's systemd needs several, and they all count for root.
MIN_INOTIFY_INSTANCES = 1024


class Lab:
    """Runs inside the lab's namespaces."""

    def __init__(self, directory: Path, image: Path, archive_bytes: int | None) -> None:
        # The hosts' disks are in /run. An overlay needs a file system that is no overlay itself.
        for path in ("/run", "/srv", "/mnt"):
            run("mount", "-t", "tmpfs", "tmpfs", path)
        run("mount", "-t", "cgroup2", "cgroup2", "/sys/fs/cgroup")
        LAB.mkdir()
        run("mount", "--bind", directory, LAB)
        if archive_bytes:
            serve_archive(archive_bytes)
        ip("link add switch up type bridge")
        self.hosts = {name: Host(name, image, lustre.on_halt) for name in layout.HOSTS}

    def run(self) -> None:
        lustre.start()
        self.switch_all("on", [name for name in layout.HOSTS if name not in layout.SPARE_HOSTS])
        for target, (home, _) in layout.TARGETS.items():
            self.hosts[home].run(f"mount /mnt/{target}").check_returncode()
        (LAB / "ready").touch()

        while True:
            for request in (LAB / "requests").glob("*.new"):
                action, *names = request.read_text().split()
                request.unlink()
                threading.Thread(target=self.serve, args=(request, action, names), daemon=True).start()
            time.sleep(0.1)

    def serve(self, request: Path, action: str, names: list[str]) -> None:
        try:
            if action == "reformat":
                lustre.reformat()
            else:
                self.switch_all(action, names)
        except (RuntimeError, OSError, subprocess.CalledProcessError) as error:
            request.with_suffix(".failed").write_text(f"{error}\n")
        else:
            request.with_suffix(".done").touch()

    def switch_all(self, action: str, names: list[str]) -> None:
        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(lambda name: self.switch(action, self.hosts[name]), names))

    def switch(self, action: str, host: Host) -> None:
        with host.lock:
            with open(LAB / "power-actions", "a", encoding="utf-8") as actions:
                actions.write(f"{time.time()} {host.name} {action}\n")
            if action in ("freeze", "thaw"):
                host.set_frozen(action == "freeze")
            elif action != "on":
                host.power_off()
            if action == "unplug":
                host.set_state("unplugged")
            if action == "reinstall":
                host.erase()

            if action in ("on", "reinstall") and host.is_installed():
                host.power_on()
            elif action in ("on", "reinstall"):
                host.install_system()
                host.power_on()
                host.wait_booted()
                install_packages(host)


def serve_archive(size: int) -> None:
    """Makes the archive a small file system behind a FUSE server. It hangs while that process is stopped."""
    disk = Path("/run/archive-disk")
    disk.mkdir()
    run("mount", "-t", "tmpfs", "-o", f"size={size},mode=755", "tmpfs", disk)
    server = subprocess.Popen(["bindfs", "-f", "-o", "attr_timeout=0,entry_timeout=0", disk, LAB / "archive"])
    while not (LAB / "archive").is_mount():
        if server.poll() is not None:
            sys.exit("bindfs has exited")
        time.sleep(0.02)
    (LAB / "archive-server.pid").write_text(str(server.pid))


def install_packages(host: Host) -> None:
    files = [f"{LAB}/{PACKAGES}/{package}_*.deb" for package in layout.packages(host.name)]
    if files and (LAB / PACKAGES).exists():
        result = host.run(f"dpkg --install {' '.join(files)}")
        if result.returncode != 0:
            raise RuntimeError(f"cannot install the packages on {host.name}: {result.stderr}")


def fill_directory(directory: Path, programs: Path, packages: dict[str, Path]) -> None:
    for name in ("archive", "logs", "lustre", "power", "programs", "requests"):
        (directory / name).mkdir(parents=True)
    for name in ("power-actions", "violations"):
        (directory / name).touch()

    # These are copies, so that a build does not change a running lab.
    for name in ("lustre-sim", "lustre-sim-site", "liblustreapi.so"):
        shutil.copy(programs / name, directory / "programs")
    for name, source in packages.items():
        (directory / name).mkdir()
        for package in source.glob("*.deb"):
            shutil.copy(package, directory / name)


def write_commands(directory: Path, pid: int) -> None:
    """`pid` is the parent of the lab's process 1."""
    namespaces = f"--mount=/proc/{pid}/ns/mnt --pid=/proc/{pid}/ns/pid_for_children"
    commands = {
        "inside": f"nsenter {namespaces}",
        "on": f"nsenter {namespaces} {SCRIPTS}/enter.sh",
        "switch": f"env LAB={directory} {SCRIPTS}/files/all/usr/local/bin/power",
    }
    for name, command in commands.items():
        (directory / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (directory / name).chmod(0o755)


def create_cgroup() -> Path:
    """Also removes the cgroups of labs that were killed."""
    listing = ["findmnt", "--noheadings", "--first-only", "--types=cgroup2", "--output=TARGET"]
    root = Path(subprocess.run(listing, capture_output=True, text=True, check=True).stdout.strip())
    for old in root.glob(f"{CGROUP_PREFIX}*"):
        if not Path("/proc", old.name.removeprefix(CGROUP_PREFIX)).exists() and is_empty(old):
            remove_cgroup(old)

    cgroup = root / f"{CGROUP_PREFIX}{os.getpid()}"
    cgroup.mkdir()
    return cgroup


def is_empty(cgroup: Path) -> bool:
    return "populated 0" in (cgroup / "cgroup.events").read_text()


def remove_cgroup(cgroup: Path) -> None:
    for directory, _, _ in os.walk(cgroup, topdown=False):
        os.rmdir(directory)


@contextlib.contextmanager
def running(
    directory: Path, programs: Path, build: Path, packages: dict[str, Path], archive_bytes: int | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs the lab in an empty directory, and enters the block when all hosts have booted.

    `build` is the result of prepare.sh. Each directory of `packages` appears in the lab under its key.
    With `archive_bytes`, the archive can fill up and hang; see `serve_archive`.
    """
    # Services that do not run as root must be able to enter it.
    os.umask(0o022)
    directory.mkdir(exist_ok=True)
    directory.chmod(0o755)
    fill_directory(directory, programs, packages)
    inotify_limit = Path("/proc/sys/fs/inotify/max_user_instances")
    if int(inotify_limit.read_text()) < MIN_INOTIFY_INSTANCES:
        inotify_limit.write_text(str(MIN_INOTIFY_INSTANCES))
    cgroup = create_cgroup()

    # All processes and mounts are inside these namespaces, and the network has no way out.
    in_cgroup = ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', cgroup]
    isolate = ["unshare", "--cgroup", "--mount-proc", "--net", "--pid", "--fork", "--kill-child"]
    inside = [sys.executable, "-B", __file__, directory, "--build", build, "--inside"]
    if archive_bytes:
        inside.append(f"--archive-bytes={archive_bytes}")
    # Process 1 must reap what a killed `on` leaves behind, or that host can never power off. A waiting shell does.
    init = ["bash", "-c", '"$@"; exit', "init"]
    command = ["setpriv", "--pdeathsig", "KILL", *in_cgroup, *isolate, *init, *inside]
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)
    try:
        write_commands(directory, process.pid)
        while not (directory / "ready").exists():
            if process.poll() is not None:
                sys.exit(f"the simulated site has not started; see {directory}/logs")
            time.sleep(0.1)
        yield process
    finally:
        process.kill()
        process.wait()
        while not is_empty(cgroup):
            time.sleep(0.1)
        remove_cgroup(cgroup)
        for name in ("programs", *packages):
            shutil.rmtree(directory / name)


def add_options(parser: argparse.ArgumentParser) -> None:
    def absolute(text: str) -> Path:
        return Path(text).resolve()

    target = SCRIPTS.parents[1] / "target"
    parser.add_argument("--programs", type=absolute, default=target / "debug", help="the built programs")
    parser.add_argument("--build", type=absolute, default=target / "site", help="the image and the packages")


def packages_of_build(build: Path) -> dict[str, Path]:
    return {PACKAGES: build / "packages", "valkey": build / "valkey"}


def exit_on_sigterm() -> None:
    """Without this, the signal would skip the cleanup."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("directory", metavar="DIR", type=Path, help="a directory that does not exist yet")
    add_options(parser)
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument(
        "--archive-bytes", type=int, help="the size of an archive that can hang; needs bindfs"
    )
    options = parser.parse_args()
    directory = options.directory.resolve()
    if options.inside:
        return Lab(directory, options.build / "image", options.archive_bytes).run()

    exit_on_sigterm()
    packages = packages_of_build(options.build)
    with running(directory, options.programs, options.build, packages, options.archive_bytes) as process:
        print("The site is ready.", flush=True)
        process.wait()


if __name__ == "__main__":
    main()
