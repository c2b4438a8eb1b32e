#!/usr/bin/env python3
"""Compares today's programs with those of the released commits, and fails on each difference that is not permitted."""

import argparse
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True

import behavior
import values
from difference import Difference, permitted_patterns
from sandbox import run_isolated

# Fewer observations mean that the collection of examples is broken.
MIN_SUCCESSFUL_COMMANDS = 30


def compare_values(release: Path, today: Path) -> list[Difference]:
    return run_isolated(values.compare, release / "source", release / "programs", today)


def compare_options(release: Path, today: Path) -> list[Difference]:
    commands, before = run_isolated(behavior.observe_options, release / "programs", None)
    _, after = run_isolated(behavior.observe_options, today, commands)
    print(f"{release.name}: {len(commands)} commands have {len(before)} defaults", flush=True)
    assert before
    return list(behavior.compare(before, after))


def compare_sites(release: Path, today: Path) -> list[Difference]:
    old = release / "programs"
    before = run_isolated(behavior.observe_site, release, old, old, today, {})
    with ThreadPoolExecutor() as pool:
        after, mixed = pool.map(
            lambda clients: run_isolated(behavior.observe_site, release, today, clients, today, before), [today, old]
        )

    codes = [code for subject, code in before.items() if subject.startswith("exit code")]
    print(
        f"{release.name}: {codes.count('0')} of {len(codes)} commands succeed; {len(before)} observations", flush=True
    )
    assert codes.count("0") >= MIN_SUCCESSFUL_COMMANDS

    differences = list(behavior.compare(before, after))
    known = {difference.subject for difference in differences}
    only_mixed = {subject: value for subject, value in before.items() if subject not in known}
    return differences + list(behavior.compare(only_mixed, mixed, "with old clients, "))


def upgrade(release: Path, today: Path) -> list[Difference]:
    run_isolated(behavior.survive_upgrade, release, today)
    return []


CHECKS = {"values": compare_values, "options": compare_options, "site": compare_sites, "upgrade": upgrade}


def main() -> int:
    commits = [line for line in Path(__file__).with_name("commits").read_text().splitlines() if line[0] != "#"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="the result of build.sh")
    parser.add_argument("--commit", action="append", choices=commits)
    parser.add_argument("--check", action="append", choices=CHECKS)
    options = parser.parse_args()
    directory = options.directory.resolve()

    patterns = permitted_patterns()
    breaks = 0
    for commit in options.commit or commits:
        for check in options.check or CHECKS:
            for difference in dict.fromkeys(CHECKS[check](directory / commit, directory / "today/programs")):
                line = f"{commit} {difference}"
                if not any(pattern.fullmatch(line) for pattern in patterns):
                    example = f"\n    {difference.example[:600]!r}" if difference.example.strip(" /") else ""
                    print(f"BREAK {line}{example}", flush=True)
                    breaks += 1

    print(f"{breaks} differences are not in tests/released/permitted")
    return 1 if breaks else 0


if __name__ == "__main__":
    sys.exit(main())
