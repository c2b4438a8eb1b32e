#!/usr/bin/env python3
"""Lets a release write tests/data/formats/written-by-COMMIT.tar.gz. Needs root, and the MinIO of the area `mover`."""

import argparse
import shutil
import sys
from pathlib import Path

sys.dont_write_bytecode = True

import samples
from sandbox import run_isolated

ROOT = Path(__file__).resolve().parents[2]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="the result of run.sh, such as target/released")
    parser.add_argument("commit")
    options = parser.parse_args()

    sample = ROOT / f"tests/data/formats/written-by-{options.commit}.tar.gz"
    if sample.exists():
        sys.exit(f"{sample} exists, and a sample must never change")

    directory = options.directory.resolve()
    minio = Path(shutil.which("minio") or ROOT / "target/tools/bin/minio")
    sample.write_bytes(
        run_isolated(samples.write, directory / options.commit / "programs", directory / "today/programs", minio)
    )


if __name__ == "__main__":
    main()
