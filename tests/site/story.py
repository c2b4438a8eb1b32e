#!/usr/bin/python3 -B
"""Sets up the simulated site of lab.py with the commands of docs/start/site.md, and then tests it.

Each scenario begins and ends with a healthy site. After a failure, the directory with the logs is kept.
"""

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import differences
import lab
import layout
import outages
from checks import check_policy_engine, check_web
from driver import SITE_FILE, Failure, Site, require, wait
from layout import BMC_PASSWORD, LAB, MOVER_UNIT, SITE_HOSTS
from outages import lose

SOURCE = Path(__file__).resolve().parents[2]
# The installation of the packages is one of them.
MAX_TYPED_COMMANDS = 10

# The requests of a lost mover would otherwise wait for ten minutes. The rule shows that the engine works.
TEST_SETTINGS = """\
  rules:
    - {name: auto, action: archive, quiet: 1s, when: name == "auto-*"}
hsm:
  lease_ms: 15000
  client_grace_ms: 15000
  failover_timeout_ms: 6000
"""

GREETING = f"""\
This shell is on mgmt1 of a simulated site. The packages are installed, and the file system
`{layout.FSNAME}` is mounted. Follow docs/start/site.md from the section "Set it up".

  hosts        {" ".join(SITE_HOSTS)}
  spare hosts  mgmt4 oss5 oss6 mover3 (all off), and the Lustre client login1
  BMCs         HOST-bmc, with the user fence and the password {BMC_PASSWORD}

  ssh HOST COMMAND             run a command on another host
  power off|on|reinstall HOST  switch a host's power, or also erase its disk

The mock servers have few statistics, which causes some warnings.
Type `exit` to stop the site and remove its files.
"""


def follow_the_manual(site: Site) -> None:
    page = (SOURCE / "docs/start/site.md").read_text()
    section = re.sub(r"(?m)^   ", "", page.partition("\n## Set it up\n")[2].partition("\n#")[0])
    commands = "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL)).splitlines()
    require(0 < len(commands) < MAX_TYPED_COMMANDS, f"the manual needs {len(commands)} commands")

    # The editor leaves the site file as it is, so the page must show that file.
    site.write("mgmt1", "/usr/local/bin/vi", f'#!/bin/sh\necho {BMC_PASSWORD} > "$2"\n')
    site.run("mgmt1", "chmod +x /usr/local/bin/vi")
    for command in commands:
        if command.startswith("coordinatool-web"):
            output = site.run("mgmt1", command, "correct-horse\n")
        else:
            output = site.type("mgmt1", command, "y\n")
        require(BMC_PASSWORD not in output and "PRIVATE KEY" not in output, f"`{command}` has shown a secret")

    lines = [line.partition("#")[0].rstrip() for line in site.read("mgmt1", SITE_FILE).splitlines()]
    shown = re.findall(r"```text\n(.*?)```", section, re.DOTALL)[0]
    require(
        list(filter(None, lines)) == shown.splitlines(), "the page shows another site file than init writes"
    )

    wait("all standbys are ready", site.has_all_standbys)
    require(len(site.ha_status()["groups"]) == len(layout.TARGETS), "the managers do not control all targets")
    site.round_trip()
    check_web(site)
    site.setup("status")


def change_settings(site: Site) -> None:
    site.write("mgmt1", SITE_FILE, site.read("mgmt1", SITE_FILE) + TEST_SETTINGS)
    # The alert for a BMC that had no power lasts until its next check.
    site.edit("mgmt1", SITE_FILE, "{manage: true}", "{manage: true, fence_monitor_interval: 1m}")
    with site.under_load():
        site.setup("apply -y")
    check_policy_engine(site)


def served_certificates(site: Site) -> dict[str, str]:
    """Returns the serial number of the certificate that each server presents."""
    servers = [
        "mgmt2:6379",
        "mgmt2:26379",
        "mgmt2:2379",
        "mgmt2:5126",
        "oss1:8000",
        "oss1:32221",
        "hsm1:5125",
    ]
    servers += ["policy1:5128"]
    read = "openssl s_client -connect {} </dev/null 2>/dev/null | openssl x509 -noout -serial"
    return {server: site.run("mgmt1", read.format(server)) for server in servers}


def renew(site: Site) -> None:
    before = served_certificates(site)
    with site.undisturbed("redis-sentinel"):
        site.setup("renew -y")
    stale = [server for server, serial in served_certificates(site).items() if serial == before[server]]
    require(not stale, f"these servers still present their old certificates: {stale}")


def replace_authority(site: Site) -> None:
    old = "/root/old"
    site.run("mgmt1", f"rm -rf {old}; cp -r /etc/coordinatool/tls {old}")
    with site.undisturbed("redis-sentinel", "etcd"):
        site.setup("replace-authority -y")

    # The old key is useless, even for a client that trusts the new authority.
    site.run("mgmt1", f"cp /etc/coordinatool/tls/ca.crt {old}/")
    for command in ("ha status --server mgmt2", "hsm status --server hsm1"):
        site.run("mgmt1", f"! ctool {command} --certificate {old}/client.crt")

    # These need new connections to redis, the movers and the policy engine.
    with site.under_load():
        site.ctool("hsm switchover --server hsm1,hsm2")
        site.run("oss1", "systemctl restart coordinatool-agent")
        wait("all standbys are ready", site.has_all_standbys)
    check_policy_engine(site)
    site.setup("status")


def add_and_remove_hosts(site: Site) -> None:
    site.power("on", "oss5", "oss6", "mover3")
    original = site.read("mgmt1", SITE_FILE)
    site.write(
        "mgmt1", SITE_FILE, original.replace("oss[1-4]", "oss[1-6]").replace("mover[1-2]", "mover[1-3]")
    )

    # The skipped manager updates its ha.yaml by itself, which must not look like a conflicting edit.
    with site.undisturbed():
        site.setup("apply -y --skip mgmt3")
        wait("mgmt3 has updated its file", lambda: "oss6" in site.read("mgmt3", "/etc/coordinatool/ha.yaml"))
        site.setup("apply -y")
        wait(
            "the new servers are connected",
            lambda: site.has_all_standbys() and len(site.ha_status()["hosts"]) == 8,
        )
        wait("mover3 is connected", lambda: "mover3" in site.ctool("mover list --server hsm1,hsm2"))

    site.write("mgmt1", SITE_FILE, original)
    with site.undisturbed("coordinatool-agent", "coordinatool-observer", MOVER_UNIT):
        site.setup("apply -y")
    require(
        len(site.ha_status()["hosts"]) == len(layout.SERVERS), "the managers still have the removed servers"
    )
    for host in ("oss5", "mover3"):
        require(not site.run(host, "find /etc/coordinatool -name '*.key'"), f"{host} has kept its keys")
        links = site.run(host, "find /etc/systemd/system -type l -name 'coordinatool*'")
        require(not links, f"{host} has kept these units enabled: {links}")


def keep_manual_edits(site: Site) -> None:
    path = "/etc/coordinatool/services.conf"
    site.install_packages("mgmt2", "coordinatool-web")
    generated = site.read("mgmt2", path)
    site.edit("mgmt2", path, "web: mgmt1", "web: edited")
    site.setup("apply -y")
    edited = site.read("mgmt2", path)
    require("edited" in edited, "a manual edit was lost")

    site.edit("mgmt1", SITE_FILE, "web: mgmt1", "web: mgmt[1-2]")
    site.setup("apply -y", code=1)
    require(site.read("mgmt1", path) == generated, "a conflict on one host has not stopped the others")
    site.setup("apply -y --overwrite")
    require(site.read("mgmt2", f"{path}.saved") == edited, "the edited file was not saved")

    site.edit("mgmt1", SITE_FILE, "web: mgmt[1-2]", "web: mgmt1")
    site.setup("apply -y")
    require(site.read("mgmt2", path) == generated, "the file is not as before")


def refuse_mistakes(site: Site) -> None:
    """A mistake in the site file changes no host, and a damaged key is repaired."""
    original = site.read("mgmt1", SITE_FILE)
    with site.undisturbed():
        for old, new in (
            ("{host}-bmc", "oss1-bmc"),
            ("archive: /archive", "archive: /archvie"),
            ("archive: /archive", "archive: /tmp"),
            (f"mount: {layout.MOUNT}", "mount: /mnt/lsutre"),
            ("oss[1-4]", "oss[1-3]"),
        ):
            site.edit("mgmt1", SITE_FILE, old, new)
            site.setup("apply -y", code=1)
            site.write("mgmt1", SITE_FILE, original)
            site.setup("status")

        # The next reload would also load this unfinished edit.
        site.power("on", "oss5")
        path = "/etc/coordinatool/ha.yaml"
        site.edit("mgmt3", path, "manage: true", "manage: false")
        site.edit("mgmt1", SITE_FILE, "oss[1-4]", "oss[1-5]")
        require("ctool ha reload" in site.setup("apply -y", code=1), "the unloaded edit was not reported")
        site.write("mgmt1", SITE_FILE, original)
        site.edit("mgmt3", path, "manage: false", "manage: true")

        # The lost file may have had edits that are in force.
        content = site.read("mgmt3", path)
        site.write("mgmt3", path, "")
        require("config pull" in site.setup("apply -y", code=1), "the empty ha.yaml was not reported")
        site.write("mgmt3", path, content)

        path = "/etc/coordinatool/tls/agent.key"
        key = site.read("oss2", path)
        site.write("oss2", path, key[:100])
        site.setup("status", code=1)
        site.setup("apply -y")
        require(site.read("oss2", path) == key, "the damaged key was not repaired")


def survive_being_killed(site: Site) -> None:
    """Kills a replacement of the authority three times, each time after a few more restarts."""
    before = site.read("mgmt1", "/etc/coordinatool/ca/ca.crt")
    with site.undisturbed("redis-sentinel", "etcd"):
        for allowed_events in (1, 9, 9):
            start = time.time()
            site.run("mgmt1", "setsid ctool setup replace-authority -y >killed.log 2>&1 & echo $! >pid")
            wait("setup has made progress", lambda: len(site.events(start)) >= allowed_events)
            site.run("mgmt1", "kill -KILL -- -$(cat pid)")

            # As with ssh, a step that has begun on another host runs to its end.
            for host in layout.MANAGERS:
                site.run(host, "flock /var/lib/coordinatool-setup/lock true")
        site.setup("replace-authority -y")
    require(site.read("mgmt1", "/etc/coordinatool/ca/ca.crt") != before, "the authority is unchanged")
    site.setup("status")


def install_bundles(site: Site) -> None:
    with site.undisturbed("redis-sentinel"):
        site.setup("bundle /root/bundles --renew")
        site.run("mgmt1", "ssh oss2 ctool setup install -y - < /root/bundles/oss1.bundle", code=1)
        install = 'ssh "$host" ctool setup install -y - < "/root/bundles/$host.bundle"'
        site.run("mgmt1", f"for host in $(cat /root/bundles/order); do {install} || exit; done")
    site.setup("status")


def refuse_a_skipped_step(site: Site) -> None:
    """Takes two steps of a replacement without installing the first. The site stays in that state."""
    for _ in range(2):
        site.setup("bundle /root/bundles --replace-authority")
    site.run("mgmt1", "ssh oss1 ctool setup install -y - < /root/bundles/oss1.bundle", code=1)
    require("missed a step" in site.setup("apply --dry-run"), "apply has not warned of the missed step")


def replace_managers(site: Site) -> None:
    with site.under_load():
        site.power("reinstall", "mgmt2")
        site.setup("apply -y")
        wait("mgmt2 is back", site.has_all_standbys)

        site.power("on", "mgmt4")
        site.power("off", "mgmt3")
        site.setup("apply -y", code=1)
        site.edit("mgmt1", SITE_FILE, "mgmt[1-3]", "mgmt[1-2,4]")
        site.setup("apply -y --skip mgmt3")
        site.managers = ["mgmt1", "mgmt2", "mgmt4"]

    # The two new members must form a majority.
    lose(site, "mgmt1")


def protect_keys(site: Site) -> None:
    """A mover's key opens neither etcd nor redis, and no secret is in a process list."""
    site.write("mover1", "etcd-ca.crt", site.read("mgmt1", "/etc/coordinatool/etcd/ca.crt"))
    health = "curl -fsS https://mgmt1:2379/health"
    site.run(
        "mgmt1", f"cd /etc/coordinatool/etcd; {health} --cacert ca.crt --cert manager.crt --key manager.key"
    )
    key = "--cert mover.crt --key mover.key"
    site.run("mover1", f"cd /etc/coordinatool/tls; ! {health} --cacert /root/etcd-ca.crt {key}")
    reply = site.run(
        "mover1", f"cd /etc/coordinatool/tls; redis-cli --tls --cacert ca.crt {key} -h mgmt1 PING"
    )
    require("NOAUTH" in reply, f"redis has answered a mover: {reply}")

    password = site.read("hsm1", "/etc/coordinatool/secrets/redis-password").strip()
    for host in ("mgmt1", "hsm1"):
        processes = site.run(host, "cat /proc/[0-9]*/cmdline 2>/dev/null || true")
        require(password not in processes and BMC_PASSWORD not in processes, f"{host} shows a secret")


def collect_a_support_bundle(site: Site) -> None:
    site.run("mgmt1", "rm -f bundle.tar.gz && ctool support-bundle bundle.tar.gz")
    for name in ("logs/redis.txt", "logs/etcd.txt", "redis/sentinel.conf", "default/etcd"):
        text = site.run("mgmt1", f"tar -xOf bundle.tar.gz --wildcards '*/{name}'")
        require("mgmt" in text, f"{name} in the support bundle has only: {text}")

    password = site.read("hsm1", "/etc/coordinatool/secrets/redis-password").strip()
    everything = site.run("mgmt1", "tar -xOf bundle.tar.gz")
    require(password not in everything and BMC_PASSWORD not in everything, "the support bundle has a secret")


def use_valkey(site: Site) -> None:
    for host in layout.MANAGERS:
        site.run(host, "dpkg --purge redis-sentinel redis-server redis-tools")
        site.run(host, f"dpkg --install {LAB}/valkey/*.deb")
    site.redis = "valkey"


def use_sudo(site: Site) -> None:
    """Gives the user anna the rule of the manual. root can no longer log in."""
    page = (SOURCE / "docs/start/site.md").read_text()
    rule = next(line for line in page.splitlines() if "NOPASSWD" in line)
    for host in SITE_HOSTS:
        site.run(host, "useradd --create-home anna && install -d -o anna ~anna/.ssh")
        site.run(host, "install -o anna .ssh/authorized_keys ~anna/.ssh && rm .ssh/authorized_keys")
    site.setup("status", code=1)

    site.setup_options = "--ssh-command 'ssh -l anna'"
    require("sudo" in site.setup("apply -y", code=1), "the error does not name sudo")
    for host in SITE_HOSTS:
        site.write(host, "/etc/sudoers.d/coordinatool", f"{rule}\n")
    with site.undisturbed("valkey-sentinel"):
        site.setup("renew -y")
    site.setup("status")

    # The doctor has no such option, and logs in like the last change.
    findings = [finding for finding in site.query("doctor")["findings"] if finding["check"] == "hosts"]
    require([finding["status"] for finding in findings] == ["ok"], f"the doctor has found {findings}")

    site.setup_options = ""
    for host in SITE_HOSTS:
        site.run(host, "cp ~anna/.ssh/authorized_keys .ssh")


def grow_a_small_site(site: Site) -> None:
    """Begins with one manager and one HSM node, on hosts that are not quite ready, and adds the standbys."""
    site.run("mds1", "lctl set_param -P mdt.*.hsm_control=enabled mdt.*.hsm.loop_period=1")
    for host in ("hsm1", "hsm2"):
        site.install_packages(host, "coordinatool-mover")
    site.setup("init")
    site.write("mgmt1", "/etc/coordinatool/site-secrets/bmc-password", BMC_PASSWORD)
    small = site.read("mgmt1", SITE_FILE).partition("# The keys of policy.yaml")[0]
    for old, new in (
        ("mgmt[1-3]", "mgmt1"),
        ("hsm[1-2]", "hsm1"),
        ("mover[1-2]", "hsm1"),
        ("policy: policy1", ""),
    ):
        small = small.replace(old, new)
    site.write("mgmt1", SITE_FILE, small)

    # Each obstacle stops the command before it changes any host.
    site.write("hsm1", "/etc/coordinatool.conf", "host elsewhere\n")
    site.setup("apply -y", code=1)
    unit = "/usr/lib/systemd/system/coordinatool-observer.service"
    site.run("oss4", f"mv {unit} /root/unit && systemctl daemon-reload")
    site.setup("apply -y --overwrite", code=1)
    site.run("oss4", f"mv /root/unit {unit} && systemctl daemon-reload")
    site.run("mgmt1", "! test -e /etc/coordinatool/ca && ! ssh oss1 test -e /etc/coordinatool/tls")

    # HA starts although Lustre is not mounted. The web UI can read its files despite the umask.
    site.run("hsm1", f"umount {layout.MOUNT}")
    site.run("mgmt1", "umask 077; ctool setup apply -y --overwrite", code=1)
    site.ctool(f"fs import {layout.FSNAME} -y")
    site.run("oss1", "firewall-cmd --query-port=8000/tcp")
    site.run("oss1", "firewall-cmd --permanent --query-service=coordinatool-observer")

    site.power("off", "hsm1")
    site.power("on", "hsm1")
    wait("hsm1 has booted", lambda: site.is_active("hsm1", "multi-user.target"))
    site.setup("apply -y")
    site.round_trip()

    site.edit("mgmt1", SITE_FILE, "managers: mgmt1", "managers: mgmt[1-3]")
    site.edit("mgmt1", SITE_FILE, "hsm: hsm1", "hsm: hsm[1-2]")
    site.edit("mgmt1", SITE_FILE, "movers: hsm1", "movers: hsm[1-2]")
    mounts = len(site.disk_events("mounted"))
    with site.under_load():
        site.setup("apply -y")
        wait("all standbys are ready", site.has_all_standbys)
    require(len(site.disk_events("mounted")) == mounts, "a target was mounted again")
    lose(site, "mgmt1")
    require(len(site.ha_status()["groups"]) == len(layout.TARGETS), "the new managers lack the file system")


Scenario = Callable[[Site], None]
SHORT: list[Scenario] = [follow_the_manual, protect_keys, change_settings, outages.cut_power_clients_first]
FULL: list[Scenario] = [
    *SHORT,
    outages.cut_power_managers_first,
    outages.cut_power_managers_last,
    outages.reboot_each_role,
    outages.boot_with_a_hanging_mount,
    outages.mount_by_hand,
    outages.reinstall_each_role,
    outages.reinstall_packages,
    outages.lose_the_redis_master,
    outages.lose_each_host,
    differences.refuse_a_wrong_clock,
    differences.refuse_an_unshared_archive,
    differences.blame_the_hosts_without_the_archive,
    differences.name_a_failed_service,
    differences.start_a_lone_mover_without_its_mount,
    differences.find_a_closed_port,
    differences.send_from_a_second_address,
    differences.cut_off_an_etcd_member,
    collect_a_support_bundle,
    renew,
    replace_authority,
    add_and_remove_hosts,
    keep_manual_edits,
    refuse_mistakes,
    install_bundles,
    survive_being_killed,
    replace_managers,
]
# It needs a site that is not set up yet.
GROWTH: list[Scenario] = [use_valkey, grow_a_small_site, use_sudo, refuse_a_skipped_step]


def run_scenarios(site: Site, scenarios: list[Scenario]) -> None:
    for scenario in scenarios:
        print(scenario.__name__, flush=True)
        start = time.monotonic()
        scenario(site)
        print(f"  passed in {time.monotonic() - start:.0f} s", flush=True)


def run_in_new_lab(programs: Path, build: Path, work: Callable[[Site], None]) -> None:
    directory = Path(tempfile.mkdtemp(prefix="site-")).resolve()
    try:
        with lab.running(directory, programs, build, lab.packages_of_build(build)):
            work(Site(directory))
    except Exception:
        print(f"`journalctl -D {directory}/logs/HOST` shows a host's log.", file=sys.stderr)
        raise
    shutil.rmtree(directory)


def open_shell(site: Site) -> None:
    print(GREETING, flush=True)
    subprocess.run([site.lab / "on", "mgmt1"], check=False)
    if not site.is_on("mgmt1"):
        print("\nmgmt1 is off, so this shell is on mgmt2. Use `power on mgmt1` and `ssh mgmt1`.", flush=True)
        subprocess.run([site.lab / "on", "mgmt2"], check=False)


def main() -> None:
    by_name = {scenario.__name__: scenario for scenario in SHORT + FULL + GROWTH}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=", ".join(by_name))
    parser.add_argument("--full", action="store_true", help="run all scenarios instead of a short selection")
    parser.add_argument("--shell", action="store_true", help="open a shell on mgmt1, and set up nothing")
    parser.add_argument("--lab", type=Path, help="the directory of a running lab.py")
    lab.add_options(parser)
    options = parser.parse_args()
    lab.exit_on_sigterm()

    selected = [by_name[name] for name in options.scenarios]
    groups = [selected] if selected else [FULL, GROWTH] if options.full else [SHORT]
    works = [open_shell] if options.shell else [partial(run_scenarios, scenarios=group) for group in groups]
    try:
        for work in works:
            if options.lab:
                work(Site(options.lab.resolve()))
            else:
                run_in_new_lab(options.programs, options.build, work)
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")


if __name__ == "__main__":
    main()
