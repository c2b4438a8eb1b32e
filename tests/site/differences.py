"""Scenarios in which the hosts differ from each other: in their clocks, their archives or their networks."""

import layout
from checks import check_site
from driver import Site, require, wait
from layout import MOVER_UNIT
from verdict import alert_about, any_state, check_one_verdict, no_alert


def certificates(site: Site) -> str:
    return site.read("oss1", "/etc/coordinatool/tls/agent.crt")


def refuse_a_wrong_clock(site: Site) -> None:
    before = certificates(site)
    with site.undisturbed():
        for options in ("", "--overwrite"):
            site.run("mgmt1", f"faketime -f +2h ctool setup renew -y {options}", code=1)
        site.run("mgmt1", "faketime -f -2h ctool setup renew -y", code=1)
        site.setup("status")

        # Now only one host has the wrong time.
        site.write("oss3", "/usr/local/bin/ctool", '#!/bin/sh\nexec faketime -f -2h /usr/bin/ctool "$@"\n')
        site.run("oss3", "chmod +x /usr/local/bin/ctool")
        site.setup("renew -y", code=1)
        site.setup("status", code=1)
        hosts = {host for finding in site.doctor_failures("hosts") for host in finding["subjects"]}
        require(hosts == {"oss3"}, f"the doctor blames {hosts}")
        check_one_verdict(site, no_alert)
        site.run("oss3", "rm /usr/local/bin/ctool")

        # Without ssh, the host itself refuses the certificates.
        site.run("mgmt1", "faketime -f +2h ctool setup bundle --renew /root/early")
        for options in ("", "--overwrite"):
            site.run("mgmt1", f"ssh oss1 ctool setup install -y {options} - < /root/early/oss1.bundle", code=1)
    require(certificates(site) == before, "a certificate was replaced")

    # Setup has stored those certificates, and must not install them.
    with site.undisturbed("redis-sentinel"):
        site.setup("apply -y")
    site.setup("status")


def refuse_an_unshared_archive(site: Site) -> None:
    """mover2 has a local directory in place of the archive."""
    fstab = site.read("mover2", "/etc/fstab")
    with site.under_load():
        site.run("mover2", f"systemctl stop {MOVER_UNIT} archive.mount")
        site.setup("apply -y", code=1)

        # Now the mount was forgotten altogether, and only the comparison with mover1 shows that.
        site.run("mover2", "sed -i /^nas:/d /etc/fstab && systemctl daemon-reload")
        site.setup("apply -y", code=1)
        site.setup("apply -y --overwrite", code=1)
        site.setup("status", code=1)
        hosts = [finding["subjects"] for finding in site.doctor_failures("hosts")]
        require(hosts == [["mover2"]], f"the doctor blames {hosts}")
        require(not site.is_active("mover2", MOVER_UNIT), "the mover was started without the archive")
        require(not site.run("mover2", f"ls -A {layout.ARCHIVE}"), "the local directory has files")
        check_one_verdict(site, any_state)

        site.write("mover2", "/etc/fstab", fstab)
        site.run("mover2", f"systemctl daemon-reload && mount {layout.ARCHIVE}")
        site.setup("apply -y")
    require(not list(site.lab.glob("archive/.coordinatool-setup-*")), "setup has left files in the archive")
    require(not site.doctor_failures("hosts"), "the doctor still finds a fault")


def blame_the_hosts_without_the_archive(site: Site) -> None:
    """Only the policy engine's host has the archive mounted."""
    movers = ["mover1", "mover2"]
    for host in movers:
        site.run(host, f"umount --lazy {layout.ARCHIVE}")
    hosts = {host for finding in site.doctor_failures("hosts") for host in finding["subjects"]}
    require(hosts == set(movers), f"the doctor blames {hosts}")
    check_one_verdict(site, alert_about("archive_unavailable"))

    for host in movers:
        site.run(host, f"mount {layout.ARCHIVE}")
    check_site(site)


def name_a_failed_service(site: Site) -> None:
    replica = next(host for host in site.managers if host != site.leaders().redis)
    site.run(replica, "systemctl stop redis-server")
    require(f"{replica}: redis-server.service" in site.setup("status", code=1), "the status does not name redis")
    check_one_verdict(site, alert_about("store_settings"))
    site.setup("apply -y")
    check_site(site)


def start_a_lone_mover_without_its_mount(site: Site) -> None:
    """The archive is new and no other mover uses it, so only fstab shows that a mount is missing."""
    directory = "/new-archive"
    marker = f"{directory}/.coordinatool"
    site.run("mover2", f"mkdir {directory} && echo 'tmpfs {directory} tmpfs noauto' >> /etc/fstab")
    mover = f"coordinatool-mover --hsm-root {directory} --archive 7 {layout.MOUNT}"
    site.run("mover2", f"systemctl stop {MOVER_UNIT}")
    site.run("mover2", f"systemd-run --unit=lone --property=EnvironmentFile=/etc/environment {mover}")

    def has_alert() -> bool:
        return any(alert["kind"] == "archive_unavailable" for alert in site.hsm_status()["alerts"])

    wait("the mover has raised an alert", has_alert)
    check_one_verdict(site, alert_about("archive_unavailable"))
    site.run("mover2", f"! test -e {marker} && mount {directory}")
    wait("the mover has marked the archive", lambda: site.run("mover2", f"ls -d {marker}"))
    wait("the alert has cleared", lambda: not has_alert())
    site.run("mover2", f"systemctl stop lone && umount {directory} && sed -i '$d' /etc/fstab")
    site.run("mover2", f"systemctl start {MOVER_UNIT}")


def find_a_closed_port(site: Site) -> None:
    """A closed port keeps setup from starting a service, but not from maintaining a running site."""
    rule = "rule priority=-1 port port=32221 protocol=tcp drop"
    with site.undisturbed("coordinatool-observer"):
        site.run("oss1", f"firewall-cmd --add-rich-rule='{rule}'")
        site.setup("status", code=1)
        site.setup("apply -y")
        site.run("oss1", "systemctl stop coordinatool-observer")
        check_one_verdict(site, alert_about("observer_silent/oss1"))
        site.setup("apply -y", code=1)
        site.run("oss1", f"firewall-cmd --remove-rich-rule='{rule}'")
        site.setup("apply -y")

        # Setup leaves a port alone that the administrator has restricted to the site's network.
        rule = "rule family=ipv4 source address=198.18.0.0/24 service name=coordinatool-agent accept"
        site.run("oss1", f"firewall-cmd --permanent --add-rich-rule='{rule}'")
        site.run(
            "oss1", "firewall-cmd --permanent --remove-service=coordinatool-agent && firewall-cmd --reload"
        )
        site.setup("status")


def send_from_a_second_address(site: Site) -> None:
    """etcd rejects a member's connections from another address, but still reaches that member.

    Setup finds a member that hangs.
    """
    network = "198.18.0.0/24 dev lan"
    with site.under_load():
        site.run(
            "mgmt3", f"ip address add 198.18.0.203/24 dev lan && ip route replace {network} src 198.18.0.203"
        )
        site.run("mgmt3", "systemctl restart etcd")
        wait("setup has nothing to do", lambda: site.setup("status"))

        site.run("mgmt3", f"ip route replace {network} src {layout.address('mgmt3')}")
        site.run("mgmt3", "ip address delete 198.18.0.203/24 dev lan && systemctl kill --signal=STOP etcd")
        site.setup("status", code=1)
        check_one_verdict(site, alert_about("mgmt3"))
        site.run("mgmt3", "systemctl kill --signal=CONT etcd && systemctl restart etcd")
    check_site(site)


def cut_off_an_etcd_member(site: Site) -> None:
    """The member still responds to the managers, but reaches no other member."""
    rules = [f"ipproto tcp {port} 2380 prohibit" for port in ("sport", "dport")]

    def has_warning() -> bool:
        return "etcd_warning//no-leader/mgmt3 port 2379" in [alert["id"] for alert in site.ha_alerts()]

    with site.under_load():
        for rule in rules:
            site.run("mgmt3", f"ip rule add {rule}")
        wait("the managers warn of the member", has_warning)
        check_one_verdict(site, alert_about("no-leader/mgmt3"))
        for rule in rules:
            site.run("mgmt3", f"ip rule delete {rule}")
        wait("the warning has cleared", lambda: not has_warning())
    wait("setup has nothing to do", lambda: site.setup("status"))
