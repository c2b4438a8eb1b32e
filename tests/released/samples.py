"""Lets the programs of a release store data, and packs it. `tests/data/formats/README.md` describes the result."""

import json
import os
import re
import time
from pathlib import Path
from typing import Any
from urllib.parse import quote

from lab import ARCHIVE, MOUNT, POLICY, Lab, wait

SERVER = "http://127.0.0.1:9000"
CURL = ["curl", "--silent", "--fail", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "access-key:secret-key"]
CURL += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
BUCKET_URL = f"s3://archive/hsm?endpoint={SERVER}&credentials=/etc/coordinatool/s3"
PURGE_RULE = """
  - {name: purge, action: purge, age: 60d, ignore_ctime: true, notice: 1s, quarantine: 30d, limits: {max_share: 100%}}
"""
SAMPLE = Path("sample")

# For each file: the number of zeros at its start, and the text that follows.
CONTENTS = {
    "small": (0, "small\n"),
    "empty": (0, ""),
    "sparse": (3 << 20, "end\n"),
    "run 7/r\u00e9sum\u00e9": (0, "a long line\n" * 4000),
    "rewritten": (0, "second version\n"),
    "deleted": (0, "deleted\n"),
}


def start_s3(lab: Lab, minio: Path) -> None:
    variables = {"MINIO_ROOT_USER": "access-key", "MINIO_ROOT_PASSWORD": "secret-key", "MINIO_BROWSER": "off"}
    lab.start("s3", [minio, "server", "--address=127.0.0.1:9000", "s3-data"], LD_PRELOAD="", **variables)
    wait("the bucket is created", lambda: lab.succeeds(*CURL, "--request", "PUT", f"{SERVER}/archive"))

    credentials = Path("/etc/coordinatool/s3")
    credentials.write_text("[default]\naws_access_key_id = access-key\naws_secret_access_key = secret-key\n")
    credentials.chmod(0o600)


def save_bucket(lab: Lab) -> None:
    """Saves each object as a file, and its metadata as header lines in a file with the same path."""
    for key in re.findall("<Key>(.*?)</Key>", lab.output(*CURL, f"{SERVER}/archive?list-type=2")):
        content, metadata = SAMPLE / "bucket" / key, SAMPLE / "bucket-metadata" / key
        headers = lab.output(
            *CURL, "--dump-header", "-", "--create-dirs", "--output", content, f"{SERVER}/archive/{quote(key)}"
        )
        metadata.parent.mkdir(parents=True, exist_ok=True)
        metadata.write_text(
            "".join(f"{line}\n" for line in headers.splitlines() if line.lower().startswith("x-amz-meta-"))
        )


def describe(lab: Lab, name: str) -> dict[str, Any]:
    file = MOUNT / name
    names = [name for name in os.listxattr(file) if name.startswith("trusted.coordinatool.")]
    return {
        "path": name,
        "fid": lab.output("lfs", "path2fid", file).strip(),
        "mtime": int(file.stat().st_mtime),
        "zeros": CONTENTS[name][0],
        "text": CONTENTS[name][1],
        "xattrs": {name: os.getxattr(file, name).decode() for name in names},
    }


def archive_files(lab: Lab, ctool: Path) -> list[dict[str, Any]]:
    (MOUNT / "run 7").mkdir()
    (MOUNT / "rewritten").write_text("first version\n")
    lab.archive(MOUNT / "rewritten")

    for name, (zeros, text) in CONTENTS.items():
        with open(MOUNT / name, "wb") as file:
            file.seek(zeros)
            file.write(text.encode())
        lab.archive(MOUNT / name)
    files = [describe(lab, name) for name in CONTENTS]

    lab.output(ctool, "policy", "scan", "--wait")
    (MOUNT / "deleted").unlink()
    wait("the deletion is recorded", lambda: "deleted" in lab.output(ctool, "find", "--deleted"))
    return files


def purge_a_file(lab: Lab, ctool: Path) -> None:
    file = MOUNT / "unused"
    file.write_text("unused\n")
    os.utime(file, (1_700_000_000, 1_700_000_000))
    lab.output(ctool, "policy", "scan", "--wait")
    lab.output(ctool, "policy", "enable", "purge")

    # The first run lists the file, and the second one moves it to the quarantine.
    for _ in range(2):
        time.sleep(3)
        lab.output(ctool, "policy", "run", "--wait", "purge")
    assert not file.exists()


def wait_for_catalog() -> None:
    def manifests() -> set[Path]:
        return set(ARCHIVE.glob(".coordinatool/catalog/manifests/*/*"))

    before = manifests()
    (MOUNT / "new directory").mkdir()
    wait("the engine writes a catalog", lambda: manifests() - before)


def recover(lab: Lab, programs: Path) -> list[dict[str, Any]]:
    """Formats Lustre again, and returns the files that `ctool recover` has created."""
    lab.reformat()
    Path("/mnt/new").mkdir()
    Path("/etc/coordinatool.conf").write_text(f"old_destination 1 {ARCHIVE}\ndestination 1 /mnt/new\n")
    lab.output(programs / "coordinatool-mover", "--adopt", MOUNT)

    # The command fails if a file of the catalog has no copy, such as the purged one.
    lab.succeeds(programs / "ctool", "recover", "--from", ARCHIVE, MOUNT)
    return [describe(lab, name) for name in CONTENTS if name not in ("deleted", "empty")]


def write_site_files(lab: Lab, ctool: Path) -> None:
    site_file = (SAMPLE / "site/site.yaml").resolve()
    lab.output(ctool, "setup", "init", "--file", site_file)
    site_file.with_name("site-secrets").joinpath("bmc-password").write_text("not a real password\n")
    lab.output(ctool, "setup", "bundle", "--file", site_file, SAMPLE / "bundles")


def write(programs: Path, today: Path, minio: Path) -> bytes:
    lab = Lab(today)
    ctool = programs / "ctool"
    has_recovery = lab.succeeds(ctool, "recover", "--help")
    SAMPLE.mkdir()
    start_s3(lab, minio)
    lab.configure(
        programs, [str(ARCHIVE), BUCKET_URL], POLICY + (PURGE_RULE + "catalog_interval: 10s\n" if has_recovery else "")
    )
    lab.start_services(programs, programs, programs)

    summary = {"files": archive_files(lab, ctool)}
    lab.output(ctool, "mover", "drain", "mover1")
    if has_recovery:
        purge_a_file(lab, ctool)
        wait_for_catalog()
    lab.stop_services()

    save_bucket(lab)
    copies = {
        "archive": ARCHIVE,
        "hsm": "/var/lib/hsm",
        "ha": "/var/lib/ha",
        "policy": "/var/lib/coordinatool-policy/lustre",
    }
    copies |= {path.name[1:]: path for path in MOUNT.glob(".coordinatool-*")}
    for name, directory in copies.items():
        lab.output("env", "-u", "LD_PRELOAD", "cp", "-a", directory, SAMPLE / name)

    if has_recovery:
        summary["recovered"] = recover(lab, programs)
        write_site_files(lab, ctool)
    (SAMPLE / "files.json").write_text(json.dumps(summary, indent=1) + "\n")

    # The format `posix` keeps the fractions of mtimes, which mark the mover's copies.
    options = [
        "--format=posix",
        "--xattrs",
        "--xattrs-include=user.ctool*",
        "--sparse",
        "--sort=name",
        "--exclude=reserve",
    ]
    lab.output("env", "-u", "LD_PRELOAD", "tar", *options, "-czf", "sample.tar.gz", "-C", SAMPLE, ".")
    return Path("sample.tar.gz").read_bytes()
