"""Scenarios in which hosts lose their power, reboot, or get a new system or new packages."""

import os
import time
from collections.abc import Callable

import layout
from checks import check_policy_engine, check_site, check_web
from driver import PATIENCE_SECONDS, Site, require, wait
from layout import DAEMON_UNIT, HOME_SERVERS, HSM_HOSTS, MANAGERS, MOVER_UNIT, SERVERS, SITE_HOSTS
from verdict import alert_about, any_state, check_one_verdict, no_alert

ONE_HOST_OF_EACH_ROLE = ["mgmt2", "mds1", "oss1", "hsm1", "mover1", "policy1"]
LUSTRE_MOUNT = "mnt-lustre.mount"


def check_verdict_without(site: Site, host: str) -> None:
    # A mover may be absent for five minutes. The alerts of the HSM daemon and the engine name the file system.
    by_role = {"mover": any_state, "hsm": alert_about("standby"), "policy": alert_about("policy_engine_down")}
    check_one_verdict(site, by_role.get(host.rstrip("0123456789"), alert_about(host)))


def lose(site: Site, host: str) -> None:
    has_targets = host in HOME_SERVERS.values()
    wait("all standbys are ready", site.has_all_standbys)
    with site.under_load():
        site.power("off", host)
        wait("all targets are mounted", lambda: site.mounted().keys() == layout.TARGETS.keys())

        def is_replaced() -> bool:
            leaders = site.leaders()
            return host not in (leaders.manager, leaders.daemon, leaders.redis)

        wait(f"no service relies on {host}", is_replaced)
        site.round_trip()
        check_verdict_without(site, host)

        # The managers fence only a server that has targets.
        if has_targets:
            site.ctool(f"ha power on {host}")
            site.ctool(f"ha reset {host}")
        site.power("on", host)
        wait(f"{host} is back", site.has_all_standbys)
        if has_targets:
            site.ctool(f"ha failback --onto {host}")
    require(site.mounted() == HOME_SERVERS, f"the targets are on {site.mounted()}")


def lose_the_redis_master(site: Site) -> None:
    lose(site, site.leaders().redis)


def lose_each_host(site: Site) -> None:
    for host in SITE_HOSTS:
        print(f"  {host}", flush=True)
        lose(site, host)
    check_policy_engine(site)
    check_web(site)


def bring_targets_home(site: Site) -> None:
    """The site works without this. The next scenario expects each target on its home server."""
    wait("all standbys are ready", site.has_all_standbys)
    for target, home in HOME_SERVERS.items():
        if site.mounted()[target] != home:
            site.ctool(f"ha failback --onto {home}")
    require(site.mounted() == HOME_SERVERS, f"the targets are on {site.mounted()}")


def store_file(site: Site) -> str:
    """Returns the path of a new released file, which is also its content."""
    name = f"{layout.MOUNT}/released-{os.urandom(6).hex()}"
    archived = f"lustre-sim wait --timeout {PATIENCE_SECONDS} state --set archived {name}"
    site.run(
        "login1",
        f"echo {name} > {name} && lustre-sim archive {name} && {archived} && lustre-sim release {name}",
    )
    return name


def send_an_unstored_request(site: Site) -> None:
    """Freezes the daemons, and returns when the MDT has sent them an archive request."""
    for host in ("hsm1", "hsm2"):
        site.run(host, f"systemctl kill --signal=STOP {DAEMON_UNIT}")
    name = f"{layout.MOUNT}/unstored-{os.urandom(6).hex()}"
    known = len(site.requests())
    site.run("login1", f"date > {name} && lustre-sim archive {name}")
    wait("the MDT has sent the request", lambda: all(request["started"] for request in site.requests()[known:]))


def cut_power(
    site: Site, switch_on: Callable[[Site], None], before_cut: Callable[[Site], None] = lambda _: None
) -> None:
    """Cuts the power of all hosts, their BMCs and the archive's file server, while a user works on login1.

    After `switch_on`, the site must come back without any command, and without powering off a server.
    """
    wait("all standbys are ready", site.has_all_standbys)
    released = store_file(site)
    with site.under_load():
        before_cut(site)
        site.power("unplug", *SITE_HOSTS)
        (site.lab / "nas-is-off").touch()
        site.restart_mdt()

        start = time.time()
        switch_on(site)
        wait("all standbys are ready", site.has_all_standbys)
        content = site.run("login1", f"lustre-sim read {released}")
        require(content.strip() == released, f"{released} was restored as {content!r}")

    check_site(site)
    fenced = [event.host for event in site.events(start) if event.kind == "power-off"]
    require(not fenced, f"the managers have powered off {fenced}")
    bring_targets_home(site)


def switch_on_clients(site: Site) -> None:
    """Returns when the mounts of all Lustre clients have failed at least once."""
    site.power("on", *HSM_HOSTS)
    for host in HSM_HOSTS:
        failed = (
            f"journalctl --boot --unit={LUSTRE_MOUNT} --output=cat --output-fields=JOB_RESULT | grep failed"
        )
        wait(f"{host} has failed to mount Lustre", lambda: site.run(host, failed))


def switch_on_nas(site: Site) -> None:
    (site.lab / "nas-is-off").unlink()


def cut_power_clients_first(site: Site) -> None:
    def switch_on(site: Site) -> None:
        switch_on_clients(site)
        switch_on_nas(site)
        site.power("on", *MANAGERS, *SERVERS)

    cut_power(site, switch_on)


def cut_power_managers_first(site: Site) -> None:
    """The servers return one at a time, and the archive returns last."""

    def switch_on(site: Site) -> None:
        site.power("on", *MANAGERS)
        wait("a manager leads", lambda: any(manager["leads"] for manager in site.ha_status()["managers"]))
        check_one_verdict(site, alert_about("hsm_daemon_down"))
        for host in reversed(SERVERS):
            site.power("on", host)
            wait(f"{host} is connected", lambda: site.server_state(host) == "connected")

        site.power("on", *HSM_HOSTS)
        wait("a daemon is active", lambda: site.leaders().daemon)
        wait("the movers run without their archive", lambda: site.is_active("mover1", MOVER_UNIT))
        check_one_verdict(site, alert_about("archive_unavailable"))
        switch_on_nas(site)

    cut_power(site, switch_on)


def cut_power_managers_last(site: Site) -> None:
    """The managers return one at a time, so the first one finds no majority of etcd or Sentinel."""

    def switch_on(site: Site) -> None:
        switch_on_nas(site)
        site.power("on", *SERVERS)
        switch_on_clients(site)
        for host in reversed(MANAGERS):
            site.power("on", host)
            wait(f"Sentinel runs on {host}", lambda: site.is_active(host, "redis-sentinel"))

    cut_power(site, switch_on, send_an_unstored_request)


def reboot(site: Site, host: str) -> None:
    """Returns when the host has begun its new boot."""
    boot_id = site.boot_id(host)
    site.run(host, "systemd-run --quiet --no-block systemctl reboot")
    wait(f"{host} has rebooted", lambda: site.boot_id(host) != boot_id)


def reboot_each_role(site: Site) -> None:
    """A server hands over its targets before systemd unmounts them, and gets none before LNet is up."""
    for host in ONE_HOST_OF_EACH_ROLE:
        print(f"  {host}", flush=True)
        wait("all standbys are ready", site.has_all_standbys)
        start = time.time()
        mounts = len(site.disk_events("mounted"))
        with site.under_load():
            reboot(site, host)
            check_one_verdict(site, any_state)
            wait(f"{host} is back", site.has_all_standbys)
            moves = len(site.disk_events("mounted")) - mounts
            require(moves == list(HOME_SERVERS.values()).count(host), f"{moves} targets were mounted")
            bring_targets_home(site)

        fenced = [event.host for event in site.events(start) if event.kind == "power-off"]
        require(not fenced, f"the managers have powered off {fenced}")
        wait("the managers have no alert", lambda: not site.ha_alerts())
    check_site(site)


def boot_with_a_hanging_mount(site: Site) -> None:
    """A server's own network mounts do not delay its agent, because they may need its targets."""
    fstab = site.read("oss2", "/etc/fstab")
    site.write("oss2", "/etc/fstab", f"{fstab}silent:/home /home nfs x-systemd.mount-timeout=1h 0 0\n")
    with site.under_load():
        reboot(site, "oss2")
        bring_targets_home(site)
    require(site.run("oss2", "systemctl list-jobs --no-legend home.mount"), "the mount does not hang")
    check_one_verdict(site, no_alert)

    site.write("oss2", "/etc/fstab", fstab)
    site.run("oss2", "systemctl stop home.mount && systemctl daemon-reload")


def mount_by_hand(site: Site) -> None:
    """A service starts whenever its mount appears. Another service's restart does not start it."""
    with site.under_load():
        site.run("mover1", f"systemctl stop {LUSTRE_MOUNT}")
        require(not site.is_active("mover1", MOVER_UNIT), "the mover runs without Lustre")
        check_one_verdict(site, any_state)
        site.run("mover1", f"mount {layout.MOUNT}")
        wait("the mover has started", lambda: site.is_active("mover1", MOVER_UNIT))

        site.run("mover1", f"systemctl stop {MOVER_UNIT} && systemctl restart coordinatool-mount@mnt-lustre")
        wait("the mount was found", lambda: not site.is_active("mover1", "coordinatool-mount@mnt-lustre"))
        require(not site.is_active("mover1", MOVER_UNIT), "a mover that was stopped has started again")
        site.run("mover1", f"systemctl start {MOVER_UNIT}")


def reinstall_each_role(site: Site) -> None:
    """Each host loses its disk. `ctool setup apply` is the only command that it needs."""
    for host in ONE_HOST_OF_EACH_ROLE:
        print(f"  {host}", flush=True)
        wait("all standbys are ready", site.has_all_standbys)
        with site.under_load():
            site.run(host, "systemd-run --quiet --no-block systemctl poweroff")
            wait(f"{host} is off", lambda: not site.is_on(host))
            check_one_verdict(site, any_state)
            site.power("reinstall", host)
            site.setup("apply -y")
            bring_targets_home(site)
    check_site(site)


def reinstall_packages(site: Site) -> None:
    """The packages stop their services only when they are removed, and setup repairs what they have lost."""
    with site.undisturbed():
        for host in ONE_HOST_OF_EACH_ROLE:
            site.install_packages(host, *layout.packages(host))
            stale = site.run(
                host, "systemctl show --value --property=NeedDaemonReload 'coordinatool*'"
            ).split()
            require(set(stale) == {"no"}, f"systemd on {host} has not read the new units")

    links = "find /etc/systemd/system -type l -name 'coordinatool@*'"
    for action, keeps_links in (("--remove", True), ("--purge", False)):
        # Setup opens the ports by number if firewalld has not noticed the package yet. Only a name can get lost.
        site.run("hsm1", "firewall-cmd --reload && firewall-cmd --permanent --add-service=coordinatool-hsm")
        for port in site.run("hsm1", "firewall-cmd --permanent --service=coordinatool-hsm --get-ports").split():
            site.run("hsm1", f"firewall-cmd --permanent --remove-port={port}")

        with site.under_load():
            site.run("hsm1", f"dpkg {action} coordinatool")
            require(not site.is_active("hsm1", DAEMON_UNIT), f"the daemon still runs after {action}")
            check_one_verdict(site, any_state)
            require(
                bool(site.run("hsm1", links)) == keeps_links, f"the unit's links are wrong after {action}"
            )

            site.run("hsm1", "firewall-cmd --reload")
            site.install_packages("hsm1", "coordinatool")
            site.run("hsm1", "firewall-cmd --permanent --query-service=coordinatool-hsm")

            # The removal of an older package made firewalld drop the service.
            site.run("hsm1", "firewall-cmd --permanent --remove-service=coordinatool-hsm")
            site.setup("status", code=1)
            site.setup("apply -y")

            reboot(site, "hsm1")
            wait("hsm1 is back", site.has_all_standbys)
            site.run("mover1", ": < /dev/tcp/hsm1/5125")
    check_site(site)
