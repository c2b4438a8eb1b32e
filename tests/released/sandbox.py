"""Runs a function on a host of its own, so that the manual's commands can reach and change nothing else."""

import os
import pickle
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

# The host has only a loopback network. /etc is an overlay, a few directories are empty, and the rest is read-only.
PREPARE = """
work=$1
shift
ip link set lo up
hostname node1
mount --bind "$work" "$work"
mkdir "$work"/{etc,overlay,mnt,lib,home,tmp}
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$work/etc,workdir=$work/overlay" /etc
rm -rf /etc/coordinatool* /etc/halo
mount --bind "$work/mnt" /mnt
mount --bind "$work/lib" /var/lib
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /dev/shm
mount -o remount,bind,ro /
cd "$work/home"
exec env -i PATH=/usr/sbin:/usr/bin HOME="$PWD" TMPDIR=/dev/shm PYTHONDONTWRITEBYTECODE=1 "$@"
"""


def run_isolated(function: Callable[..., Any], *arguments: Any) -> Any:
    """Returns the result of `function`, which must be in an importable module. All its processes end with it."""
    with tempfile.TemporaryDirectory(prefix="released-") as work:
        call = Path(work, "call")
        call.write_bytes(pickle.dumps((function, arguments)))
        namespaces = [
            "unshare",
            "--net",
            "--mount",
            "--uts",
            "--ipc",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
        ]
        script = [sys.executable, os.path.abspath(__file__), call]
        if subprocess.call([*namespaces, "bash", "-ec", PREPARE, "bash", work, *script], stdin=subprocess.DEVNULL) != 0:
            sys.exit(f"{function.__name__} has failed with {arguments[0]}")
        return pickle.loads(call.read_bytes())


if __name__ == "__main__":
    call_file = Path(sys.argv[1])
    called, its_arguments = pickle.loads(call_file.read_bytes())
    call_file.write_bytes(pickle.dumps(called(*its_arguments)))
