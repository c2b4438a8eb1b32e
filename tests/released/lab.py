"""A site on one host, with the default paths and ports. It must run inside `sandbox`."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

MOUNT = Path("/mnt/lustre")
ARCHIVE = Path("/mnt/archive")
SOCKETS = {
    "hsm": Path("/run/coordinatool/hsm-lustre.sock"),
    "ha": Path("/run/coordinatool/ha.sock"),
    "policy": Path("/run/coordinatool/policy-lustre.sock"),
}
PATIENCE_SECONDS = 120

# The manager only observes, and no agent or fence agent runs.
HA_CONFIG = """
hosts:
- {hostname: mds1, address: 127.0.1.1, fence_agent: fence_not_installed}
- {hostname: mds2, address: 127.0.1.2, fence_agent: fence_not_installed}
- {hostname: oss1, address: 127.0.1.3, fence_agent: fence_not_installed}
- {hostname: oss2, address: 127.0.1.4, fence_agent: fence_not_installed}
resources:
- {name: mdt0, kind: lustre/Lustre, parameters: {target: /dev/mapper/mdt0, mountpoint: /mnt/mdt0}, dependents: []}
- {name: ost0, kind: lustre/Lustre, parameters: {target: /dev/mapper/ost0, mountpoint: /mnt/ost0}, dependents: []}
resource_groups:
- {root: mdt0, home_host: mds1, failover_hosts: [mds2]}
- {root: ost0, home_host: oss1, failover_hosts: [oss2]}
"""
POLICY = f"""
mount: {MOUNT}
changelog_user: cl1
rules:
  - {{name: archive, action: archive, quiet: 1d}}
  - {{name: release, action: release, when: last_access > 30d}}
  - {{name: remove, action: remove, grace: 30d}}
"""


def wait(what: str, condition: Callable[[], Any]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            logs = "".join(f"\n{log}:\n{log.read_text(errors='replace')[-2000:]}" for log in Path().glob("*.log"))
            raise TimeoutError(f"expected that {what}{logs}")
        time.sleep(0.1)


class Lab:
    """`today` is the directory of today's programs, which has the embedded Lustre."""

    def __init__(self, today: Path) -> None:
        self.today = today
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.environment = dict(os.environ)
        for directory in [
            MOUNT,
            ARCHIVE,
            *map(Path, ["/mnt/mover", "/mnt/copytool", "/etc/coordinatool", "/run/coordinatool"]),
        ]:
            directory.mkdir()
        self.start_lustre()

    def start_lustre(self) -> None:
        today = self.today
        parameters = ["--param=max_requests=1000", "--param=loop_period=1", "--mount=/mnt/mover", "--ready-file=ready"]
        self.start("lustre", [today / "lustre-sim", "serve", "--fsname=lustre", f"--root={MOUNT}", *parameters])
        wait("Lustre starts", Path("ready").exists)

        self.libraries = self.output(today / "lustre-sim", "-C", MOUNT, "lib-dir").strip()
        self.environment["PATH"] += f":{MOUNT}/.lustre/bin"
        self.environment |= {"LD_LIBRARY_PATH": self.libraries, "LD_PRELOAD": f"{self.libraries}/liblustreapi.so.1"}
        for index in (0, 1):
            self.output("lctl", "--device", f"lustre-MDT000{index}", "changelog_register")

    def output(self, *command: Path | str) -> str:
        """Runs a command that must succeed."""
        result = subprocess.run(
            command, env=self.environment, capture_output=True, timeout=PATIENCE_SECONDS, check=False
        )
        if result.returncode != 0:
            raise RuntimeError(f"{command} has failed: {result.stdout!r} {result.stderr!r}")
        return result.stdout.decode(errors="replace")

    def succeeds(self, *command: Path | str) -> bool:
        return subprocess.run(command, env=self.environment, capture_output=True, check=False).returncode == 0

    def reformat(self) -> None:
        """Replaces Lustre with an empty file system. The services must be stopped."""
        self.stop("lustre")
        self.environment = dict(os.environ)
        Path("ready").unlink(missing_ok=True)
        for mount in (MOUNT, Path("/mnt/mover")):
            mount.rename(f"{mount}.lost")
        MOUNT.mkdir()
        self.start_lustre()

    def start(self, name: str, command: list[Path | str], **variables: str) -> None:
        """Starts a service, unless it is running."""
        if name not in self.processes or self.processes[name].poll() is not None:
            with open(f"{name}.log", "ab") as log:
                self.processes[name] = subprocess.Popen(
                    command, env=self.environment | variables, stdout=log, stderr=log
                )

    def stop(self, name: str) -> None:
        self.processes[name].terminate()
        self.processes[name].wait(PATIENCE_SECONDS)

    def stop_services(self) -> None:
        for name in reversed(self.processes):
            if name not in ("lustre", "s3"):
                self.stop(name)

    def get(self, service: str, path: str) -> str | None:
        """Returns the body of a successful response."""
        command = ["curl", "--silent", "--fail", "--max-time", "60", "--unix-socket", SOCKETS[service]]
        result = subprocess.run([*command, f"http://localhost{path}"], capture_output=True, check=False)
        return result.stdout.decode() if result.returncode == 0 else None

    def configure(self, release: Path, destinations: list[str], policy: str = POLICY) -> None:
        """Writes the files of a site that runs the programs in `release`."""
        lines = ["host 127.0.0.1", "state_dir /var/lib/hsm", "redis_host"]
        if (release / "coordinatool-mover").exists():
            lines += [f"destination 1 {destination}" for destination in destinations]
            Path("/etc/coordinatool/policy.yaml").write_text(policy)
        Path("/etc/coordinatool.conf").write_text("\n".join(lines) + "\n")
        Path("/etc/coordinatool/ha.yaml").write_text(HA_CONFIG)

    def start_services(self, programs: Path, movers: Path, release: Path) -> list[str]:
        """Starts the services that `release` has and that are not running. Returns those with an API.

        The daemon and the HA manager come from `programs`, and the movers and the policy engine from `movers`."""
        services = ["hsm", "ha"]
        self.start("hsm", [programs / "coordinatool", MOUNT])
        ha_options = ["--ha-config=/etc/coordinatool/ha.yaml", "--ha-state-dir=/var/lib/ha", "--insecure-loopback"]
        self.start("ha", [programs / "coordinatool", *ha_options])
        for service in services:
            wait(f"{service} starts", lambda: self.get(service, f"/api/v1/{service}/status"))

        # Archive 2 belongs to a copytool with the preload library. So does archive 1 before `coordinatool-mover`.
        has_mover = (release / "coordinatool-mover").exists()
        archives = ["--archive=2"] if has_mover else ["--archive=1", "--archive=2"]
        copytool: list[Path | str] = [
            self.today / "lustre-sim-copytool",
            "--hsm-root=/mnt/copytool",
            *archives,
            "/mnt/mover",
        ]
        self.start(
            "mover1", copytool, COORDINATOOL_CLIENT_ID="mover1", LD_PRELOAD=f"{movers}/libcoordinatool_client.so"
        )
        if has_mover:
            self.start("mover3", [movers / "coordinatool-mover", "/mnt/mover"], COORDINATOOL_CLIENT_ID="mover3")
            self.start("policy", [movers / "coordinatool-policy"])
            services.append("policy")
            wait("the first scan ends", lambda: (self.response("policy", "status").get("index") or {}).get("complete"))

        expected = {"mover1", "mover3"} if has_mover else {"mover1"}
        wait("the movers connect", lambda: expected <= {mover["id"] for mover in self.response("hsm", "movers")})
        return services

    def response(self, service: str, path: str) -> Any:
        return json.loads(self.get(service, f"/api/v1/{service}/{path}") or "{}").get("response", {})

    def has_flag(self, file: Path, flag: str) -> bool:
        return flag in self.output("lfs", "hsm_state", file).replace(",", " ").split()

    def archive(self, file: Path, archive_id: int = 1) -> None:
        self.output("lfs", "hsm_archive", "--archive", str(archive_id), file)
        wait(f"{file} is archived", lambda: self.has_flag(file, "archived") and not self.has_flag(file, "dirty"))
        self.wait_idle(file)

    def wait_idle(self, file: Path) -> None:
        wait(f"the request of {file} ends", lambda: "NOOP" in self.output("lfs", "hsm_action", file))

    def read(self, file: Path) -> str:
        """Restores the file if it is released."""
        return self.output(self.today / "lustre-sim", "read", file)
