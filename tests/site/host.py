"""One host of the simulated site: a container that boots systemd from its own layer over the shared image."""

import contextlib
import os
import shutil
import signal
import subprocess
import threading
import time
import uuid
from collections.abc import Callable
from pathlib import Path

import layout
from layout import LAB

SCRIPTS = Path(__file__).resolve().parent
# systemd-nspawn(1) exits with this code when its container reboots.
REBOOT = 133
BOOT_TIMEOUT_SECONDS = 300


class Host:
    def __init__(self, name: str, image: Path, on_halt: Callable[[str], None]) -> None:
        """`on_halt` is called with the name whenever the host has lost all its processes."""
        self.name = name
        self.image = image
        self.on_halt = on_halt
        self.disk = Path("/run/disks") / name
        self.root = self.disk / "root"
        self.init_file = Path(f"/run/init-{name}")
        self.machine: threading.Thread | None = None
        self.cgroup: Path | None = None
        self.must_halt = False
        # Held during a power action.
        self.lock = threading.Lock()
        self.set_state("off")

    def state(self) -> str:
        return (LAB / "power" / self.name).read_text().strip()

    def set_state(self, state: str) -> None:
        draft = LAB / "power" / f".{self.name}"
        draft.write_text(f"{state}\n")
        draft.rename(LAB / "power" / self.name)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        words = [SCRIPTS / "enter.sh", self.name, command]
        return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    def is_installed(self) -> bool:
        return self.disk.exists()

    def install_system(self) -> None:
        for name in ("upper", "work", "root"):
            (self.disk / name).mkdir(parents=True)
        layers = f"lowerdir={self.image},upperdir={self.disk}/upper,workdir={self.disk}/work"
        run("mount", "-t", "overlay", "-o", layers, "overlay", self.root)

        addresses = [f"{layout.address(host)} {host}\n" for host in layout.HOSTS]
        self.write("etc/hosts", "127.0.0.1 localhost\n" + "".join(addresses))
        self.write("etc/hostname", f"{self.name}\n")
        self.write("etc/machine-id", f"{uuid.uuid4().hex}\n")
        self.write("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files\n")
        self.write("etc/environment", "")
        self.write("root/.bashrc", "PS1='\\h:\\W# '\n")
        self.copy_files("all")

        if self.name in layout.FIREWALL_HOSTS:
            self.enable("firewalld")
        if layout.is_server(self.name):
            self.install_server()
        elif self.name in layout.LUSTRE_CLIENTS:
            self.install_client()
        else:
            self.copy_files("manager")
            # Debian starts these services with their default configuration when their packages are installed.
            self.enable("redis-server", "redis-sentinel", "etcd")

    def install_server(self) -> None:
        self.copy_files("server")
        agents = "ocf/resource.d/lustre"
        shutil.copy(SCRIPTS.parent / "ha_agents" / agents / "Lustre", self.root / "usr/lib" / agents / "Mock")
        self.enable("iscsi", "lnet")

        points = [f"/mnt/{target}" for target, hosts in layout.TARGETS.items() if self.name in hosts]
        self.write("etc/fstab", "".join(f"target {point} tmpfs noauto,_netdev 0 0\n" for point in points))
        for point in points:
            Path(f"{self.root}{point}").mkdir()

    def install_client(self) -> None:
        self.copy_files("client")
        (self.root / "usr/bin/lustre-sim").symlink_to(LAB / "programs/lustre-sim")
        variables = (
            f"LD_PRELOAD={LAB}/programs/liblustreapi.so\nLUSTRE_SIM_CLIENT={layout.number(self.name)}\n"
        )
        self.write("etc/environment", variables)
        for point in (layout.MOUNT, layout.ARCHIVE):
            Path(f"{self.root}{point}").mkdir()

    def write(self, path: str, text: str) -> None:
        (self.root / path).write_text(text)

    def copy_files(self, kind: str) -> None:
        run("cp", "-r", "--no-preserve=ownership", f"{SCRIPTS}/files/{kind}/.", self.root)

    def enable(self, *units: str) -> None:
        run("systemctl", "--quiet", "--root", self.root, "enable", *units)

    def erase(self) -> None:
        if self.is_installed():
            run("umount", self.root)
            shutil.rmtree(self.disk)

    def power_on(self) -> None:
        """Returns when systemd has started."""
        if self.machine and self.machine.is_alive():
            return
        self.must_halt = False
        self.set_state("on")
        self.machine = threading.Thread(target=self.run_until_halted, daemon=True)
        self.machine.start()
        while not self.init_file.exists():
            if not self.machine.is_alive():
                raise RuntimeError(f"{self.name} has not started; see logs/{self.name}/console")
            time.sleep(0.02)

    def power_off(self) -> None:
        self.must_halt = True
        if self.machine:
            self.machine.join()

    def set_frozen(self, is_frozen: bool) -> None:
        """Suspends or resumes all processes of this boot. The kernel still acknowledges their packets."""
        # systemd-nspawn stays outside of `payload`, so that it can end the container.
        if self.cgroup and (self.cgroup / "payload").exists():
            (self.cgroup / "payload/cgroup.freeze").write_text(str(int(is_frozen)))

    def wait_booted(self) -> None:
        deadline = time.monotonic() + BOOT_TIMEOUT_SECONDS
        while self.run("systemctl is-system-running --wait").stdout.strip() not in ("running", "degraded"):
            if time.monotonic() > deadline:
                raise RuntimeError(f"{self.name} has not booted")
            time.sleep(0.2)

    def run_until_halted(self) -> None:
        while self.boot() == REBOOT and not self.must_halt:
            pass
        self.set_state("off")

    def boot(self) -> int:
        """Runs the container until it ends, and returns its exit code."""
        # The hardware address stays the same, because the other hosts have cached it.
        peer = f"lan address 02:00:00:00:00:{layout.number(self.name):02x} netns {self.name}"
        ip(f"netns add {self.name}", f"link add {self.name} up master switch type veth peer name {peer}")
        address = f"address add {layout.address(self.name)}/24 dev lan"
        ip("link set lo up", "link set lan up", address, namespace=self.name)

        container = self.start_container()
        init = None
        while container.poll() is None and not (self.must_halt and init):
            if not init and (init := find_init(container.pid)):
                self.init_file.write_text(str(init))
            time.sleep(0.1)

        # The link goes first, so that no peer learns of the end. All processes die with process 1.
        self.init_file.unlink(missing_ok=True)
        ip(f"link delete {self.name}", f"netns delete {self.name}")
        if init and container.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(init, signal.SIGKILL)
        code = container.wait()
        self.on_halt(self.name)
        return code

    def start_container(self) -> subprocess.Popen[bytes]:
        logs = LAB / "logs" / self.name
        logs.mkdir(exist_ok=True)
        cgroup = Path(f"/sys/fs/cgroup/{self.name}-{time.monotonic_ns()}")
        cgroup.mkdir()
        self.cgroup = cgroup

        options = [
            f"--directory={self.root}",
            f"--machine={self.name}",
            f"--network-namespace-path=/run/netns/{self.name}",
            "--capability=CAP_NET_ADMIN,CAP_IPC_LOCK",
            f"--bind={LAB}",
            f"--bind={logs}:/var/log/journal",
            "--bind=/proc:/srv/lab-processes",
            # This machine need not run systemd.
            "--register=no",
            "--keep-unit",
            "--console=passive",
            "--link-journal=no",
            "--resolv-conf=off",
            "--timezone=off",
        ]
        in_cgroup = ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(cgroup)]
        environment = {
            "PATH": os.environ["PATH"],
            "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1",
            "SYSTEMD_NSPAWN_LOCK": "0",
        }
        with open(logs / "console", "ab") as console:
            command = [*in_cgroup, "systemd-nspawn", "--quiet", "--boot", *options]
            return subprocess.Popen(command, env=environment, stdout=console, stderr=console)


def find_init(parent: int) -> int | None:
    children = subprocess.run(["pgrep", "-P", str(parent), "-x", "systemd"], capture_output=True, check=False)
    return int(children.stdout) if children.stdout else None


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def ip(*lines: str, namespace: str = "") -> None:
    options = ["-netns", namespace] if namespace else []
    subprocess.run(["ip", *options, "-batch", "-"], input="\n".join(lines), text=True, check=True)
