"""The simulated site's file system: the embedded Lustre for clients, and mock servers with shared disks."""

import re
import subprocess
import sys
import threading
import time
from pathlib import Path

import layout
from host import run
from layout import LAB

MDT = f"{layout.FSNAME}-MDT0000"
PARAMETER_INTERVAL_SECONDS = 1.0
# Held while the embedded Lustre's directory is replaced.
DIRECTORY_LOCK = threading.Lock()


def start() -> None:
    start_embedded_lustre()
    create_servers()
    threading.Thread(target=publish_parameters, daemon=True).start()


def start_embedded_lustre() -> None:
    ready = LAB / "lustre-ready"
    options = [
        f"--fsname={layout.FSNAME}",
        "--mdts=1",
        "--osts=4",
        f"--root={LAB}/lustre",
        f"--ready-file={ready}",
    ]
    # The server sees the clients' files below this path.
    options.append(f"--mount={layout.MOUNT}")
    with open(LAB / "logs/lustre.log", "ab") as log:
        server = subprocess.Popen([LAB / "programs/lustre-sim", "serve", *options], stdout=log, stderr=log)
    while not ready.exists():
        if server.poll() is not None:
            sys.exit("the embedded Lustre has exited; see logs/lustre.log")
        time.sleep(0.02)


def reformat() -> None:
    """Keeps the old files in `lustre.old`. The mock servers have no file data, and stay as they are."""
    with DIRECTORY_LOCK:
        run(LAB / "programs/lustre-sim", "-C", LAB / "lustre", "shutdown")
        while subprocess.run(["mountpoint", "-q", layout.MOUNT], check=False).returncode == 0:
            time.sleep(0.1)
        (LAB / "lustre").rename(LAB / "lustre.old")
        (LAB / "lustre").mkdir()
        (LAB / "lustre-ready").unlink(missing_ok=True)
        start_embedded_lustre()


def create_servers() -> None:
    """Formats and mounts the targets on the mock servers."""
    for host in filter(layout.is_server, layout.HOSTS):
        control_servers("host", host, nid(host))

    mgs_nodes = [f"--mgsnode={nid(host)}" for host in layout.TARGETS["MDT0000"]]
    for number, (target, hosts) in enumerate(layout.TARGETS.items()):
        device = layout.device(target)
        control_servers(
            "disk", f"5000c5000000000{number}", *(f"{host}:{Path(device).name}" for host in hosts)
        )
        options = ["--mgs", "--mdt"] if target.startswith("MDT") else ["--ost", *mgs_nodes]
        options += [f"--fsname={layout.FSNAME}", f"--index={int(target[3:], 16)}"]
        options += [f"--servicenode={nid(host)}" for host in hosts]

        for host in hosts:
            (mock_root(host) / "mnt" / target).mkdir()
        programs = mock_root(hosts[0]) / "bin"
        run(programs / "mkfs.lustre", *options, device)
        run(programs / "mount", "-t", "lustre", device, f"/mnt/{target}")


def on_halt(host: str) -> None:
    if layout.is_server(host):
        control_servers("power-off", host)


def control_servers(*arguments: str) -> None:
    run(LAB / "programs/lustre-sim-site", LAB / "site", *arguments)


def mock_root(host: str) -> Path:
    return LAB / "site/hosts" / host


def nid(host: str) -> str:
    return f"{layout.address(host)}@tcp"


def publish_parameters() -> None:
    """Shows the embedded MDT's HSM parameters to the observer of the mock server that mounts the MDT."""
    parameters = LAB / "parameters"
    (parameters / "hsm").mkdir(parents=True)
    lustre = LAB / "lustre"
    query = [lustre / ".lustre/bin/lctl", "get_param", "mdt.*.hsm_control", "mdt.*.hsm.*"]
    names = ["hsm_control", "hsm.max_requests", "hsm.active_request_timeout", "hsm.loop_period"]
    names += ["hsm.active_requests", "hsm.actions", "hsm.agents"]
    while True:
        with DIRECTORY_LOCK:
            output = subprocess.run(query, cwd=lustre, capture_output=True, text=True, check=False).stdout
        parts = re.split(rf"^mdt\.{MDT}\.([\w.]+)=", output, flags=re.MULTILINE)
        values = dict(zip(parts[1::2], parts[2::2]))
        for name in names:
            (parameters / "draft").write_text(values.get(name, "").lstrip("\n"))
            (parameters / "draft").rename(parameters / name.replace(".", "/"))

        for host in layout.TARGETS["MDT0000"]:
            link = mock_root(host) / "sys/fs/lustre/mdt" / MDT
            link.parent.mkdir(parents=True, exist_ok=True)
            if f"svname={MDT}" not in (mock_root(host) / "proc/self/mountinfo").read_text():
                link.unlink(missing_ok=True)
            elif not link.is_symlink():
                link.symlink_to(parameters)
        time.sleep(PARAMETER_INTERVAL_SECONDS)
