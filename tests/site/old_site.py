"""Configures the simulated site of lab.py as the manual of an earlier release describes it."""

import layout
from driver import SITE_FILE, Site
from layout import BMC_PASSWORD, BMC_USER, DAEMON_UNIT, LAB, MOVER_UNIT

DAEMONS = ["hsm1", "hsm2"]
MOVERS = ["mover1", "mover2"]
POLICY_HOST = "policy1"
WEB_HOST = "mgmt1"

TLS = "/etc/coordinatool/tls"
ETCD_TLS = "/etc/coordinatool/etcd"

MDT_PARAMETERS = "mdt.*.hsm_control=enabled mdt.*.hsm.max_requests=1000 mdt.*.hsm.loop_period=1"
RULES = '- {name: auto, action: archive, quiet: 1s, every: 2s, when: name == "auto-*"}'

POLICY = f"""\
mount: {layout.MOUNT}
changelog_user: cl1
hsm_daemon: [hsm1:5125, hsm2:5125]
api_listen: 0.0.0.0:5128
tls_ca: {TLS}/ca.crt
tls_cert: {TLS}/{POLICY_HOST}.crt
tls_key: {TLS}/{POLICY_HOST}.key
rules:
  {RULES}
"""

WEB = f"""\
ha: {"+".join(layout.MANAGERS)}
hsm: {"+".join(DAEMONS)}
policy: {POLICY_HOST}
observe_tls: yes
"""


def also(hosts: list[str]) -> str:
    return " ".join(f"--also {host}" for host in hosts)


def issue_certificates(site: Site) -> None:
    """The authorities are in the lab's directory, which all hosts can read."""
    main_authority = [
        "init --name lustre",
        "issue manager --role manager",
        f"issue api --role server {also(layout.MANAGERS)}",
        f"issue {' '.join(layout.SERVERS)}",
        f"issue {' '.join([*DAEMONS, POLICY_HOST])} --role server",
        f"issue {' '.join(MOVERS)} --role mover",
        "issue client --role admin",
        "issue web --role web",
    ]
    etcd_authority = [
        "init --name etcd",
        "issue manager --role manager",
        f"issue etcd --role server {also(layout.MANAGERS)}",
    ]
    for directory, commands in (("ca", main_authority), ("etcd-ca", etcd_authority)):
        for command in commands:
            site.run("mgmt1", f"ctool cert {command} --dir {LAB}/{directory}")


def install_certificates(
    site: Site, host: str, names: list[str], to: str = TLS, authority: str = "ca"
) -> None:
    files = " ".join(f"{name}.crt {name}.key" for name in names)
    site.run(host, f"mkdir -p {to} && cd {LAB}/{authority} && cp ca.crt {files} {to}")


def set_options(site: Site, host: str, program: str, options: str) -> None:
    site.run(host, "mkdir -p /etc/sysconfig")
    line = f"COORDINATOOL_{program.upper()}_OPTS={options}\n"
    site.write(host, f"/etc/sysconfig/coordinatool-{program}", line)


def start_servers(site: Site) -> None:
    for host in layout.SERVERS:
        install_certificates(site, host, [host])
        set_options(site, host, "observer", f"--certificate {TLS}/{host}.crt")
        site.run(host, "systemctl enable --now coordinatool-agent coordinatool-observer")


def start_etcd(site: Site) -> None:
    members = ",".join(f"{host}=https://{host}:2380" for host in layout.MANAGERS)
    for host in layout.MANAGERS:
        settings = {
            "NAME": host,
            "INITIAL_CLUSTER": members,
            "ADVERTISE_CLIENT_URLS": f"https://{host}:2379",
            "INITIAL_ADVERTISE_PEER_URLS": f"https://{host}:2380",
            "LISTEN_CLIENT_URLS": "https://0.0.0.0:2379",
            "LISTEN_PEER_URLS": "https://0.0.0.0:2380",
        }
        for side in ("", "PEER_"):
            settings[f"{side}CLIENT_CERT_AUTH"] = "true"
            settings[f"{side}TRUSTED_CA_FILE"] = "/etc/etcd/ca.crt"
            settings[f"{side}CERT_FILE"] = "/etc/etcd/etcd.crt"
            settings[f"{side}KEY_FILE"] = "/etc/etcd/etcd.key"

        site.run(host, "systemctl disable --now etcd redis-server redis-sentinel && rm -rf /var/lib/etcd/*")
        install_certificates(site, host, ["etcd"], "/etc/etcd", "etcd-ca")
        lines = [f"ETCD_{key}={value}\n" for key, value in settings.items()]
        site.write(host, "/etc/default/etcd", "".join(lines))
        site.run(host, "chown -R etcd /etc/etcd && systemctl enable --now --no-block etcd")


def ha_configuration() -> str:
    members = ", ".join(f"https://{host}:2379" for host in layout.MANAGERS)
    lines = ["cluster:", "  manage: true", f"  etcd: [{members}]"]
    lines.append(f"  etcd_certificate: {ETCD_TLS}/manager.crt")

    lines.append("hosts:")
    for host in layout.SERVERS:
        lines += [
            f"- hostname: {host}",
            "  fencing:",
            "  - agent: fence_ipmilan",
            f"    parameters: {{ip: {host}-bmc, username: {BMC_USER}}}",
            "    secrets: {password: /etc/coordinatool/bmc}",
        ]

    lines.append("resources:")
    for target, letter in zip(layout.TARGETS, "bcdefgh"):
        parameters = f"{{target: /dev/sd{letter}, mountpoint: /mnt/{target}}}"
        lines.append(f"- {{name: {target}, kind: lustre/Lustre, parameters: {parameters}, dependents: []}}")

    lines.append("resource_groups:")
    for target, (home, partner) in layout.TARGETS.items():
        lines.append(f"- {{root: {target}, home_host: {home}, failover_hosts: [{partner}]}}")
    return "\n".join(lines) + "\n"


def start_managers(site: Site) -> None:
    for host in layout.MANAGERS:
        install_certificates(site, host, ["manager", "api", "client"])
        install_certificates(site, host, ["manager"], ETCD_TLS, "etcd-ca")
        site.run(host, "umask 077; cat > /etc/coordinatool/bmc", BMC_PASSWORD)
        site.write(host, "/etc/coordinatool/ha.yaml", ha_configuration())
        set_options(site, host, "ha", "--api-listen 0.0.0.0:5126")
        site.run(host, "systemctl enable --now coordinatool-ha")


def start_hsm(site: Site) -> None:
    site.run("mds1", f"lctl set_param {MDT_PARAMETERS}")
    site.run("mgmt1", "cat >> /etc/redis/redis.conf", "bind 0.0.0.0\nprotected-mode no\n")
    site.run("mgmt1", "systemctl enable --now redis-server")

    daemon = ["failover on", "failover_timeout_ms 6000", "redis_host mgmt1", "observers mds1 mds2"]
    daemon.append("api_listen 0.0.0.0:5125")
    mover = [f"destination 1 {layout.ARCHIVE}"]
    for hosts, unit, lines in ((DAEMONS, DAEMON_UNIT, daemon), (MOVERS, MOVER_UNIT, mover)):
        for host in hosts:
            install_certificates(site, host, [host])
            common = [f"host {','.join(DAEMONS)}", "tls on", f"tls_ca {TLS}/ca.crt"]
            common += [f"tls_cert {TLS}/{host}.crt", f"tls_key {TLS}/{host}.key"]
            site.write(host, "/etc/coordinatool.conf", "\n".join(common + lines) + "\n")
            site.run(host, f"systemctl enable --now {unit}")


def start_policy_engine(site: Site) -> None:
    site.run("mds1", f"lctl --device {layout.FSNAME}-MDT0000 changelog_register")
    install_certificates(site, POLICY_HOST, [POLICY_HOST])
    site.write(POLICY_HOST, "/etc/coordinatool/policy.yaml", POLICY)
    site.run(POLICY_HOST, "systemctl enable --now coordinatool-policy")


def start_web(site: Site) -> None:
    install_certificates(site, WEB_HOST, ["web"], "/etc/coordinatool-web")
    site.write(WEB_HOST, "/etc/coordinatool-web/web.conf", WEB)
    site.run(WEB_HOST, "coordinatool-web user add check --token > /root/token")
    site.run(WEB_HOST, "chown coordinatool-web /etc/coordinatool-web/web.key")
    site.run(WEB_HOST, "systemctl enable --now coordinatool-web")


def configure_with_setup(site: Site) -> None:
    site.run("mds1", f"lctl set_param -P {MDT_PARAMETERS}")
    site.run("mds1", f"lctl --device {layout.FSNAME}-MDT0000 changelog_register")
    site.setup("init")
    site.write("mgmt1", "/etc/coordinatool/site-secrets/bmc-password", BMC_PASSWORD)
    site.run("mgmt1", f"cat >> {SITE_FILE}", f"  rules:\n    {RULES}\nhsm:\n  failover_timeout_ms: 6000\n")
    site.setup("apply -y")
    site.ctool(f"fs import {layout.FSNAME} -y")
    site.run(WEB_HOST, "coordinatool-web user add check --token > /root/token")


def configure(site: Site) -> None:
    """Configures all hosts by hand. That includes switching off firewalld."""
    for host in layout.FIREWALL_HOSTS:
        site.run(host, "systemctl disable --now firewalld")
    issue_certificates(site)
    start_servers(site)
    start_etcd(site)
    start_managers(site)
    start_hsm(site)
    start_policy_engine(site)
    start_web(site)
