"""The mock programs of a simulated host. Usage: client.py LAB PROGRAM [ARGUMENT]..."""

import os
import sys
from pathlib import Path

import rpc

BMC_USER = "fence"
BMC_PASSWORD = "bmc-secret"
# The exit code of `power status`, and of a fence agent's action `status`.
IS_OFF = 2


def ssh(lab: Path, arguments: list[str]) -> int:
    while arguments and arguments[0].startswith("-"):
        arguments = arguments[2 if arguments[0] in ("-o", "-l") else 1 :]
    if not arguments:
        sys.exit("usage: ssh HOST [COMMAND]")
    host = arguments[0].removeprefix("root@")

    # `script` gives an interactive shell a terminal of its own, with job control.
    shell = "exec script -qec bash /dev/null" if os.isatty(0) else "exec bash"
    code = rpc.call(rpc.host_socket(lab, host), ["run", " ".join(arguments[1:]) or shell])
    if code == rpc.UNREACHABLE:
        print(f"ssh: connect to host {host} port 22: No route to host", file=sys.stderr)
    return code


def systemctl(lab: Path, arguments: list[str]) -> int:
    return rpc.call(rpc.host_socket(lab, os.uname().nodename), ["systemctl", *arguments])


def journalctl(lab: Path, arguments: list[str]) -> int:
    options = dict(zip(arguments, arguments[1:])) | dict(
        word.split("=", 1) for word in arguments if "=" in word
    )
    unit = (
        options.get("-u") or options.get("_SYSTEMD_UNIT") or sys.exit("usage: journalctl -u UNIT [-n LINES]")
    )
    log = lab / "logs" / os.uname().nodename / f"{unit.removesuffix('.service')}.service.log"
    lines = log.read_text(errors="replace").splitlines() if log.exists() else []
    print("\n".join(lines[-int(options.get("-n", 0)) :]))
    return 0


def power(lab: Path, arguments: list[str]) -> int:
    return rpc.call(rpc.power_socket(lab), arguments)


def fence_ipmilan(lab: Path, _arguments: list[str]) -> int:
    """The BMC of each host has the name HOST-bmc."""
    options = dict(line.rstrip("\n").split("=", 1) for line in sys.stdin if "=" in line)
    action = options.get("action", "off")
    if action == "metadata":
        actions = "".join(f'<action name="{name}"/>' for name in ("on", "off", "status", "monitor"))
        print(f"<resource-agent><parameters/><actions>{actions}</actions></resource-agent>")
        return 0

    # The manager gives this agent a dummy password, and its wrapper for ipmitool the file with the real one.
    password_file = os.environ.get("COORDINATOOL_IPMITOOL_PASSWORD")
    password = Path(password_file).read_text().strip() if password_file else options.get("password")
    bmc = options.get("ip", "")
    if not bmc.endswith("-bmc") or (options.get("username"), password) != (BMC_USER, BMC_PASSWORD):
        sys.exit("Failed: Unable to obtain correct plug status or plug is not available")
    code = power(lab, ["status" if action == "monitor" else action, bmc.removesuffix("-bmc")])
    return 0 if action == "monitor" and code == IS_OFF else code


PROGRAMS = {program.__name__: program for program in (ssh, systemctl, journalctl, power, fence_ipmilan)}

if __name__ == "__main__":
    sys.exit(PROGRAMS[sys.argv[2]](Path(sys.argv[1]), sys.argv[3:]))
