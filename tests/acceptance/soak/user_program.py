"""Performs one user's operations on a Lustre client, and judges nothing.

workload.py passes this file to `python3 -c`, so it must stand alone, and run on the Python 3.6 of RHEL 8.
Each line of the input is an operation in JSON, and gets one line of output. An operation succeeds only when
its result is durable. It may be repeated with `is_repeat` if its result is unknown.
"""

import contextlib
import fcntl
import hashlib
import json
import os
import subprocess
import sys
from typing import Any, Dict, Iterator, List, Optional

BLOCK_BYTES = 4096
TAG_DIGITS = 16
# As in model.py.
ZEROS = 0
GARBAGE = -1


def block(tag: int, index: int) -> bytes:
    header = b"%0*d %d\n" % (TAG_DIGITS, tag, index)
    return header + hashlib.shake_128(header).digest(BLOCK_BYTES - len(header))


def tag_of(data: bytes, index: int) -> int:
    digits = data[:TAG_DIGITS]
    if digits.isdigit() and data == block(int(digits), index):
        return int(digits)
    return ZEROS if data == bytes(BLOCK_BYTES) else GARBAGE


def output_of(*words: str) -> str:
    pipe = subprocess.PIPE
    return subprocess.run(
        words, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, check=True
    ).stdout.decode()


def hsm_flags(path: str) -> List[str]:
    return output_of("lfs", "hsm_state", path).partition(")")[2].replace(",", " ").split()


def sync_directories(*paths: str) -> None:
    for path in paths:
        descriptor = os.open(os.path.dirname(path) or ".", os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


class Operations:
    """Each public method is an operation. Those that touch data return whether the file was released."""

    def __init__(self, restore_command: Optional[str]) -> None:
        self._restore_command = restore_command

    @contextlib.contextmanager
    def _online(self, path: str) -> Iterator[bool]:
        """Yields whether the file was released.

        On the embedded Lustre, an access restores nothing. A command does that instead, while a descriptor
        for writing keeps the file from being released again.
        """
        if self._restore_command is None:
            os.stat(path)
            yield "released" in hsm_flags(path)
            return
        with open(path, "r+b"):
            is_released = "released" in hsm_flags(path)
            if is_released:
                output_of("sh", "-c", self._restore_command, "restore", path)
            yield is_released

    def _write(self, path: str, mode: str, tag: int, first: int, count: int) -> None:
        with open(path, mode) as file:
            file.seek(first * BLOCK_BYTES)
            file.write(b"".join(block(tag, index) for index in range(first, first + count)))
            file.flush()
            os.fsync(file.fileno())

    def create(self, path: str, tag: int, count: int, **_: Any) -> Dict[str, Any]:
        if not os.path.isdir(os.path.dirname(path)):
            os.mkdir(os.path.dirname(path))
            sync_directories(os.path.dirname(path))
        self._write(path, "wb", tag, 0, count)
        sync_directories(path)
        return {}

    def rewrite(self, path: str, tag: int, count: int, **_: Any) -> Dict[str, Any]:
        with self._online(path) as was_released:
            self._write(path, "wb", tag, 0, count)
        return {"was_released": was_released}

    def write(self, path: str, tag: int, first: int, count: int, **_: Any) -> Dict[str, Any]:
        with self._online(path) as was_released:
            self._write(path, "r+b", tag, first, count)
        return {"was_released": was_released}

    def read(self, path: str, **_: Any) -> Dict[str, Any]:
        with self._online(path) as was_released:
            return {"was_released": was_released, **self.read_plainly(path)}

    def read_plainly(self, path: str, **_: Any) -> Dict[str, Any]:
        """For a file that no rule releases."""
        with open(path, "rb") as file:
            # The client's cache would hide what the servers have.
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            pieces = iter(lambda: file.read(BLOCK_BYTES), b"")
            return {"blocks": [tag_of(data, index) for index, data in enumerate(pieces)]}

    def keep_open(self, path: str, **_: Any) -> Dict[str, Any]:
        os.open(path, os.O_RDONLY)
        return {}

    def rename(self, path: str, new_path: str, is_repeat: bool) -> Dict[str, Any]:
        if not is_repeat or os.path.exists(path):
            os.rename(path, new_path)
        sync_directories(path, new_path)
        return {}

    def link(self, path: str, new_path: str, is_repeat: bool) -> Dict[str, Any]:
        if not is_repeat or not os.path.exists(new_path):
            os.link(path, new_path)
        sync_directories(new_path)
        return {}

    def delete(self, path: str, is_repeat: bool) -> Dict[str, Any]:
        """Returns the FID of a file that has a copy."""
        reply = {}
        if not is_repeat or os.path.exists(path):
            os.stat(path)
            if "archived" in hsm_flags(path):
                reply["archived_fid"] = output_of("lfs", "path2fid", path).strip("[]\n")
            os.unlink(path)
        sync_directories(path)
        return reply

    def names(self, **_: Any) -> Dict[str, Any]:
        return {"names": [f"{parent}/{name}" for parent in os.listdir(".") for name in os.listdir(parent)]}

    def unarchived(self, **_: Any) -> Dict[str, Any]:
        flags = {name: set(hsm_flags(name)) for name in self.names()["names"]}
        return {
            "names": [name for name in flags if flags[name] & {"archived", "dirty", "lost"} != {"archived"}]
        }

    def back_up(self, backup: str, **_: Any) -> Dict[str, Any]:
        output_of("rm", "-rf", backup)
        with self._all_online():
            return self._rsync(".", backup)

    def copy_back(self, backup: str, is_repeat: bool) -> Dict[str, Any]:
        return self._copy_back(backup, is_repeat)

    def copy_back_in_place(self, backup: str, is_repeat: bool) -> Dict[str, Any]:
        with self._all_online():
            return self._copy_back(backup, is_repeat, "--inplace")

    def _copy_back(self, backup: str, is_repeat: bool, *options: str) -> Dict[str, Any]:
        # rsync sets the mtime while the data is still in the client's cache. After a crash of the client, it
        # would therefore skip a file that has the right size and mtime, but its earlier bytes.
        if is_repeat:
            options += ("--ignore-times",)
        return self._rsync(backup, ".", *options)

    def _all_online(self) -> contextlib.ExitStack:
        with contextlib.ExitStack() as stack:
            if self._restore_command is not None:
                for name in self.names()["names"]:
                    stack.enter_context(self._online(name))
            return stack.pop_all()

    def _rsync(self, source: str, destination: str, *options: str) -> Dict[str, Any]:
        # No other file system has the namespace `lustre`. A filter replaces the default, which omits `system`.
        filters = ["--filter=-x lustre.*", "--filter=-x system.*"]
        output_of("rsync", "-aXH", "--delete", *filters, *options, f"{source}/", f"{destination}/")
        output_of("sync", "--file-system", destination)
        return {}


def main() -> None:
    settings = json.loads(sys.argv[1])
    if not os.path.ismount(settings["mount"]):
        sys.exit(f"{settings['mount']} is not mounted")

    # An earlier program of this user may have lost only its connection, and still be writing.
    fcntl.flock(os.open(settings["lock"], os.O_CREAT | os.O_RDWR, 0o600), fcntl.LOCK_EX)
    os.chdir(settings["directory"])
    os.setgroups([])
    os.setgid(settings["uid"])
    os.setuid(settings["uid"])
    print("{}", flush=True)

    operations = Operations(settings["restore"])
    for line in sys.stdin:
        arguments = json.loads(line)
        try:
            reply = getattr(operations, arguments.pop("operation"))(**arguments)
        except OSError as error:
            reply = {"error": str(error), "errno": error.errno}
        except subprocess.CalledProcessError as error:
            reply = {"error": f"{error} {error.stderr.decode(errors='replace').strip()}", "errno": None}
        print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    main()
