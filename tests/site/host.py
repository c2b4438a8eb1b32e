"""The first process of a simulated host. Usage: host.py LAB HOST

lab.py starts it in new namespaces. The host's root directory is this machine's, with a private layer on top.
"""

import glob
import json
import os
import pwd
import shutil
import socket
import subprocess
import sys
import uuid
from pathlib import Path

import layout
import rpc
import units

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# Services that do not run as root may be unable to enter the directories of the programs and of this script.
PROGRAMS = Path("/opt/lab/programs")
SCRIPTS = Path("/opt/lab/scripts")
PACKAGED_PROGRAMS = ["", "-agent", "-client", "-mover", "-observer", "-policy", "-web"]
WEB_ACCOUNT_ID = 64123

# What this machine may have of an installation of its own.
LEFTOVERS = [
    "/etc/coordinatool*",
    "/etc/halo",
    "/etc/sysconfig/coordinatool*",
    "/etc/systemd/system/multi-user.target.wants/*",
    "/usr/bin/coordinatool*",
    "/usr/bin/ctool",
    "/usr/bin/firewall-cmd",
    "/usr/lib/systemd/system/coordinatool*",
    "/usr/local/bin/coordinatool*",
    "/usr/local/bin/ctool",
    "/usr/sbin/fence_*",
    "/var/lib/coordinatool*",
    "/var/lib/etcd/*",
    "/var/lib/redis/*",
]


class Host:
    def __init__(self, lab: Path, name: str) -> None:
        self.lab = lab
        self.name = name
        settings = json.loads((lab / "settings.json").read_text())
        self.programs = Path(settings["programs"])
        self.source = Path(settings["source"])
        self.is_bare: bool = settings["is_bare"]
        self.mock_root = lab / "site" / "hosts" / name
        self.manager = units.Manager(lab, self.adapt)

    def enter_root(self) -> None:
        disk = self.lab / "disks" / self.name
        root = self.lab / "root"
        for name in ("upper", "work"):
            (disk / name).mkdir(parents=True, exist_ok=True)
        mount("-t", "overlay", "-o", f"lowerdir=/,upperdir={disk}/upper,workdir={disk}/work", "overlay", root)
        # The embedded Lustre finds directories by FID through links to its own entry in /proc.
        if self.name in layout.LUSTRE_CLIENTS:
            mount("--bind", "/proc", root / "proc")
        else:
            mount("-t", "proc", "proc", root / "proc")
        mount("-t", "sysfs", "-o", "ro", "sysfs", root / "sys")
        mount("-t", "tmpfs", "-o", "mode=755", "tmpfs", root / "run")
        mount("--rbind", "/dev", root / "dev")

        shared = [(path, path) for path in (self.source, self.programs, self.lab)]
        shared += [(self.programs, PROGRAMS), (Path(__file__).parent, SCRIPTS)]
        if self.name in layout.LUSTRE_CLIENTS:
            shared += [
                (self.lab / "lustre", Path(layout.MOUNT)),
                (self.lab / "archive", Path(layout.ARCHIVE)),
            ]
        for source, target in shared:
            inside = root / target.relative_to("/")
            inside.mkdir(parents=True, exist_ok=True)
            mount("--bind", source, inside)
        os.chroot(root)
        os.chdir("/root")

    def install_system(self) -> None:
        for path in [Path(name) for pattern in LEFTOVERS for name in glob.glob(pattern)]:
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()
        units.ENABLED.mkdir(parents=True, exist_ok=True)

        hosts = [f"{layout.address(host)} {host}\n" for host in layout.HOSTS]
        write("/etc/hosts", "127.0.0.1 localhost\n" + "".join(hosts))
        write("/etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files\n")
        write("/root/.bashrc", "PS1='\\h:\\W# '\n")

        client = f"/usr/bin/python3 -BS {SCRIPTS}/client.py {self.lab}"
        for path in ("bin/ssh", "bin/systemctl", "bin/journalctl", "bin/power", "sbin/fence_ipmilan"):
            write(f"/usr/{path}", f'#!/bin/sh\nexec {client} {Path(path).name} "$@"\n', 0o755)

        # HSM and changelogs are in the embedded Lustre, and everything else is in the mock servers.
        embedded = f"LUSTRE_SIM_ROOT={self.lab}/lustre exec {self.lab}/lustre/.lustre/bin"
        if layout.is_server(self.name):
            choice = f'case "$*" in *hsm*|*changelog*) {embedded}/lctl "$@";; esac'
            write("/usr/sbin/lctl", f'#!/bin/sh\n{choice}\nexec {self.mock_root}/bin/lctl "$@"\n', 0o755)
            agent = "resource.d/lustre/Lustre"
            write(f"/usr/lib/ocf/{agent}", (self.source / "tests/ha_agents/ocf" / agent).read_text(), 0o755)
        if self.name in layout.LUSTRE_CLIENTS:
            write("/usr/bin/lfs", f'#!/bin/sh\nexec {layout.MOUNT}/.lustre/bin/lfs "$@"\n', 0o755)
            Path("/usr/bin/lustre-sim").symlink_to(PROGRAMS / "lustre-sim")

        # Debian starts these services with their default configuration when their packages are installed.
        if self.name.startswith("mgmt"):
            self.manager.systemctl(["enable", "redis-server", "redis-sentinel", "etcd"])

    def install_packages(self) -> None:
        """Imitates the packages of coordinatool, with links to the built programs."""
        for suffix in PACKAGED_PROGRAMS:
            Path(f"/usr/bin/coordinatool{suffix}").symlink_to(PROGRAMS / f"coordinatool{suffix}")
        Path("/usr/bin/ctool").symlink_to(PROGRAMS / "ctool")
        for unit in (self.source / "systemd").glob("*.service"):
            write(f"/usr/lib/systemd/system/{unit.name}", unit.read_text())

        write("/etc/coordinatool.conf", (self.source / "conf/coordinatool.conf").read_text())
        write("/etc/coordinatool-web/web.conf", (self.source / "conf/web.conf").read_text())
        Path("/etc/coordinatool/ha.d").mkdir(parents=True)
        if not any(user.pw_name == "coordinatool-web" for user in pwd.getpwall()):
            with open("/etc/passwd", "a", encoding="utf-8") as users:
                users.write(f"coordinatool-web:x:{WEB_ACCOUNT_ID}:{WEB_ACCOUNT_ID}::/:/usr/sbin/nologin\n")
            with open("/etc/group", "a", encoding="utf-8") as groups:
                groups.write(f"coordinatool-web:x:{WEB_ACCOUNT_ID}:\n")

    def environment(self) -> dict[str, str]:
        environment = {
            "PATH": PATH,
            "HOME": "/root",
            "LANG": "C.UTF-8",
            "TERM": os.environ.get("TERM", "dumb"),
        }
        if self.name in layout.LUSTRE_CLIENTS:
            environment["LD_PRELOAD"] = str(PROGRAMS / "liblustreapi.so")
            environment["LUSTRE_SIM_CLIENT"] = str(layout.number(self.name))
        return environment

    def adapt(self, unit: str) -> tuple[dict[str, str], list[str]]:
        """Points the agent and the observer to this host's mock server."""
        root = ["--root", str(self.mock_root)]
        if unit == "coordinatool-agent.service":
            return self.environment(), [*root, "--boot-id", "/run/boot-id", "--no-cgroups"]
        if unit == "coordinatool-observer.service":
            return {"PATH": str(self.mock_root / "bin")}, [*root, "--period", "20"]
        return self.environment(), []

    def handle(self, words: list[str], streams: list[int]) -> int:
        stdin, stdout, stderr = streams
        if words[0] == "systemctl":
            code, output = self.manager.systemctl(words[1:])
            os.write(stderr if code in (1, 5) else stdout, output.encode())
            return code

        shell = subprocess.run(
            ["bash", "--norc", "-c", words[1]],
            env=self.environment(),
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            start_new_session=True,
            check=False,
        )
        return shell.returncode if shell.returncode >= 0 else 128 - shell.returncode

    def run(self) -> None:
        os.umask(0o022)
        socket.sethostname(self.name)
        (self.lab / "logs" / self.name).mkdir(parents=True, exist_ok=True)
        self.enter_root()
        if not SCRIPTS.with_name("installed").exists():
            self.install_system()
            if not self.is_bare:
                self.install_packages()
            SCRIPTS.with_name("installed").touch()

        write("/run/boot-id", f"{uuid.uuid4()}\n")
        listener = rpc.listen(rpc.host_socket(self.lab, self.name))
        self.manager.boot()
        rpc.serve(listener, self.handle)


def mount(*arguments: str | Path) -> None:
    subprocess.run(["mount", *arguments], check=True)


def write(name: str, text: str, mode: int = 0o644) -> None:
    path = Path(name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.write_text(text)
    path.chmod(mode)


if __name__ == "__main__":
    Host(Path(sys.argv[1]), sys.argv[2]).run()
