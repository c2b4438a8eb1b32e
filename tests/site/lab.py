#!/usr/bin/python3 -B
"""Runs a simulated Lustre site on this machine, until it is killed. It needs root.

Each host has its own namespaces, and reaches only the other hosts. The file system is mounted, and the
packages are installed, but nothing is configured. These files appear in DIR:

    ready                        exists when all hosts have booted
    on HOST [COMMAND]            runs a command or a shell on a host, like ssh
    power on|off|reinstall HOST  switches a host's power; reinstall also erases its disk
    logs/HOST/UNIT.log           the output of each unit
    events                       each start, stop, exit and reload of a unit, and each power action
"""

import argparse
import json
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

import layout
import rpc
from client import IS_OFF

SCRIPTS = Path(__file__).resolve().parent
MDT = f"{layout.FSNAME}-MDT0000"
PARAMETER_INTERVAL_SECONDS = 0.5


class Lab:
    def __init__(self, directory: Path, programs: Path) -> None:
        self.directory = directory
        self.programs = programs
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.power_lock = threading.Lock()

    def run(self) -> None:
        # `ip netns` keeps its names in /run. The hosts' layers must not lie inside their lower layer.
        for path in (Path("/run"), self.directory / "disks"):
            run("mount", "-t", "tmpfs", "tmpfs", path)
        ip("link add switch up type bridge")
        self.start_lustre()
        self.create_servers()
        threading.Thread(target=self.publish_parameters, daemon=True).start()

        listener = rpc.listen(rpc.power_socket(self.directory))
        for host in layout.HOSTS:
            self.power_on(host)
        for host in layout.HOSTS:
            self.wait_booted(host)
        (self.directory / "ready").touch()
        rpc.serve(listener, self.handle)

    def start_lustre(self) -> None:
        root = self.directory / "lustre"
        ready = self.directory / "lustre-ready"
        options = [
            "--fsname",
            layout.FSNAME,
            "--mdts",
            "1",
            "--osts",
            "4",
            "--root",
            root,
            "--ready-file",
            ready,
        ]
        # Each host mounts its root directory here, so the server sees the clients' files below this path.
        options += ["--mount", f"{self.directory}/root{layout.MOUNT}"]
        with open(self.directory / "logs/lustre.log", "wb") as log:
            server = subprocess.Popen(
                [self.programs / "lustre-sim", "serve", *options], stdout=log, stderr=log
            )
        while not ready.exists():
            if server.poll() is not None:
                sys.exit(f"the embedded Lustre has exited; see {log.name}")
            time.sleep(0.02)

    def create_servers(self) -> None:
        """Formats and mounts the targets on the mock servers."""
        for host in filter(layout.is_server, layout.HOSTS):
            self.control_site("host", host, nid(host))

        mgs_nodes = [f"--mgsnode={nid(host)}" for host in layout.TARGETS["MDT0000"]]
        for number, (target, hosts) in enumerate(layout.TARGETS.items()):
            device = f"sd{'bcdefgh'[number]}"
            self.control_site("disk", f"5000c5000000000{number}", *(f"{host}:{device}" for host in hosts))
            options = ["--mgs", "--mdt"] if target.startswith("MDT") else ["--ost", *mgs_nodes]
            options += [f"--fsname={layout.FSNAME}", f"--index={int(target[3:], 16)}"]
            options += [f"--servicenode={nid(host)}" for host in hosts]

            for host in hosts:
                (self.mock_root(host) / "mnt" / target).mkdir()
            programs = self.mock_root(hosts[0]) / "bin"
            run(programs / "mkfs.lustre", *options, f"/dev/{device}")
            run(programs / "mount", "-t", "lustre", f"/dev/{device}", f"/mnt/{target}")

    def control_site(self, *arguments: str) -> None:
        run(self.programs / "lustre-sim-site", self.directory / "site", *arguments)

    def mock_root(self, host: str) -> Path:
        return self.directory / "site/hosts" / host

    def publish_parameters(self) -> None:
        """Shows the embedded MDT's HSM parameters to the observer of the mock server that mounts the MDT."""
        parameters = self.directory / "parameters"
        (parameters / "hsm").mkdir(parents=True)
        lustre = self.directory / "lustre"
        query = [lustre / ".lustre/bin/lctl", "get_param", "mdt.*.hsm_control", "mdt.*.hsm.*"]
        names = ["hsm_control", "hsm.max_requests", "hsm.active_request_timeout", "hsm.loop_period"]
        names += ["hsm.active_requests", "hsm.actions", "hsm.agents"]
        while True:
            output = subprocess.run(query, cwd=lustre, capture_output=True, text=True, check=False).stdout
            parts = re.split(rf"^mdt\.{MDT}\.([\w.]+)=", output, flags=re.MULTILINE)
            values = dict(zip(parts[1::2], parts[2::2]))
            for name in names:
                (parameters / "draft").write_text(values.get(name, "").lstrip("\n"))
                (parameters / "draft").rename(parameters / name.replace(".", "/"))

            for host in layout.TARGETS["MDT0000"]:
                link = self.mock_root(host) / "sys/fs/lustre/mdt" / MDT
                link.parent.mkdir(parents=True, exist_ok=True)
                if f"svname={MDT}" not in (self.mock_root(host) / "proc/self/mountinfo").read_text():
                    link.unlink(missing_ok=True)
                elif not link.is_symlink():
                    link.symlink_to(parameters)
            time.sleep(PARAMETER_INTERVAL_SECONDS)

    def power_on(self, host: str) -> None:
        if host in self.running:
            return
        rpc.record_event(self.directory, host, "power-on")
        rpc.host_socket(self.directory, host).unlink(missing_ok=True)

        # The hardware address stays the same, because the other hosts have cached it.
        peer = f"lan address 02:00:00:00:00:{layout.number(host):02x} netns {host}"
        ip(f"netns add {host}", f"link add {host} up master switch type veth peer name {peer}")
        ip(
            "link set lo up",
            "link set lan up",
            f"address add {layout.address(host)}/24 dev lan",
            namespace=host,
        )

        # bash is the host's process 1, and collects the orphans. It would report each power-off.
        enter = [
            "nsenter",
            f"--net=/run/netns/{host}",
            "unshare",
            "--mount",
            "--uts",
            "--ipc",
            "--pid",
            "--fork",
        ]
        first = [
            "bash",
            "-c",
            'exec 3>&2 2>/dev/null; "$@" 2>&3; exit',
            "init",
            sys.executable,
            "-B",
            SCRIPTS / "host.py",
            self.directory,
            host,
        ]
        self.running[host] = subprocess.Popen([*enter, *first], stdin=subprocess.DEVNULL)

    def wait_booted(self, host: str) -> int:
        """Returns the process id of the host's service manager."""
        while self.running[host].poll() is None:
            with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
                if connection.connect_ex(str(rpc.host_socket(self.directory, host))) == 0:
                    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
                    return int(struct.unpack("3i", credentials)[0])
            time.sleep(0.02)
        raise RuntimeError(f"{host} has not booted")

    def power_off(self, host: str) -> None:
        if host not in self.running:
            return
        rpc.record_event(self.directory, host, "power-off")

        # The link goes first, so that no peer learns of the end. All processes die with process 1.
        ip(f"link delete {host}", f"netns delete {host}")
        os.kill(self.wait_booted(host), signal.SIGKILL)
        self.running.pop(host).wait()
        if layout.is_server(host):
            self.control_site("power-off", host)

    def handle(self, words: list[str], streams: list[int]) -> int:
        if (
            len(words) != 2
            or words[0] not in ("on", "off", "reinstall", "status")
            or words[1] not in layout.HOSTS
        ):
            usage = f"usage: power on|off|reinstall|status HOST\nThe hosts are {' '.join(layout.HOSTS)}.\n"
            os.write(streams[2], usage.encode())
            return 1

        action, host = words
        with self.power_lock:
            if action == "status":
                os.write(streams[1], b"Status: ON\n" if host in self.running else b"Status: OFF\n")
                return 0 if host in self.running else IS_OFF
            if action in ("off", "reinstall"):
                self.power_off(host)
            if action == "reinstall":
                shutil.rmtree(self.directory / "disks" / host)
            if action in ("on", "reinstall"):
                self.power_on(host)
                self.wait_booted(host)
        return 0


def nid(host: str) -> str:
    return f"{layout.address(host)}@tcp"


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def ip(*lines: str, namespace: str = "") -> None:
    options = ["-netns", namespace] if namespace else []
    subprocess.run(["ip", *options, "-batch", "-"], input="\n".join(lines), text=True, check=True)


def start(directory: Path, programs: Path, source: Path, is_bare: bool) -> subprocess.Popen[bytes]:
    """Starts the lab in an empty directory. It ends when the returned process or the caller is killed."""
    for name in ("archive", "disks", "logs", "lustre", "sockets"):
        (directory / name).mkdir(parents=True)
    settings = {"programs": str(programs), "source": str(source), "is_bare": is_bare}
    (directory / "settings.json").write_text(json.dumps(settings))
    for name, program in (("on", "ssh"), ("power", "power")):
        script = f'#!/bin/sh\nexec {sys.executable} -BS {SCRIPTS}/client.py {directory} {program} "$@"\n'
        (directory / name).write_text(script)
        (directory / name).chmod(0o755)

    # All processes and mounts are inside these namespaces, and the network has no way out.
    isolate = ["unshare", "--mount-proc", "--net", "--pid", "--fork", "--kill-child"]
    inside = [sys.executable, "-B", __file__, directory, "--programs", programs, "--inside"]
    command = ["setpriv", "--pdeathsig", "KILL", *isolate, *inside]
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("directory", metavar="DIR", type=Path, help="a directory that does not exist yet")
    parser.add_argument("--programs", type=Path, required=True, help="the directory of the built programs")
    parser.add_argument("--source", type=Path, default=SCRIPTS.parents[1], help="the checkout with the units")
    parser.add_argument("--bare", action="store_true", help="do not install coordinatool on the hosts")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    directory = options.directory.resolve()
    if options.inside:
        return Lab(directory, options.programs).run()

    lab = start(directory, options.programs.resolve(), options.source.resolve(), options.bare)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: lab.kill())
    sys.exit(0 if lab.wait() == -signal.SIGKILL else 1)


if __name__ == "__main__":
    main()
