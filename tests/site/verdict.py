"""Compares the alerts of the web UI, of `ctool status` and of a real Prometheus."""

import json
import time
from collections.abc import Callable
from typing import Any

from driver import Site, require, wait

WEB_HOST = "mgmt1"
AUTHORITY = "/etc/coordinatool/ca/ca.crt"
PROMETHEUS = "127.0.0.1:9090"
NAGIOS_CODES = {"critical": 2, "warning": 1}

# The severity, the kind and the subject.
Alert = tuple[str, str, str]
# Judges the ids of the web UI's alerts. Without it, the three would agree before any had noticed a fault.
Expectation = Callable[[list[str]], bool]


def no_alert(ids: list[str]) -> bool:
    return not ids


def any_state(_: list[str]) -> bool:
    """For a fault that the others may have repaired, or that takes minutes to raise an alert."""
    return True


def alert_about(word: str) -> Expectation:
    return lambda ids: any(word in one for one in ids)


def start_prometheus(site: Site, token: str) -> None:
    config = {
        "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
        "rule_files": ["/usr/share/coordinatool-client/prometheus/web-alerts.yml"],
        "scrape_configs": [
            {
                "job_name": "coordinatool-web",
                "static_configs": [{"targets": [f"{WEB_HOST}:8043"]}],
                "scheme": "https",
                "tls_config": {"ca_file": AUTHORITY},
                "authorization": {"credentials": token},
            }
        ],
    }
    site.write(WEB_HOST, "/run/prometheus.yml", json.dumps(config))
    site.run(
        WEB_HOST,
        "systemd-run --quiet --collect --unit prometheus -p RuntimeDirectory=prometheus prometheus "
        f"--config.file=/run/prometheus.yml --storage.tsdb.path=/run/prometheus --web.listen-address={PROMETHEUS}",
    )


def series(site: Site, query: str) -> list[Any]:
    output = site.run(WEB_HOST, f"curl -fsS --data-urlencode query@- {PROMETHEUS}/api/v1/query", query)
    return [one["metric"] for one in json.loads(output)["data"]["result"]]


def counting(status: Any) -> list[Any]:
    return [alert for alert in status["alerts"] if alert["state"] not in ("muted", "planned")]


def nagios_code(site: Site) -> int:
    return int(site.run(site.admin_host(), "ctool status --nagios >/dev/null; echo $?"))


def agree(site: Site, token: str, expected: Expectation) -> bool:
    curl = f"curl -fsS -H @- --cacert {AUTHORITY} https://{WEB_HOST}:8043/api/v1/site"
    status = json.loads(site.run(WEB_HOST, curl, f"Authorization: Bearer {token}"))["response"]
    web_ui: list[Alert] = sorted((one["level"], one["kind"], one["subject"]) for one in counting(status))
    ids = [one["id"] for one in counting(status)]
    require(expected(ids), f"the web UI has {ids}")

    require(series(site, "up == 1"), "Prometheus has not scraped the web UI")
    firing = series(site, 'ALERTS{alertname="LustreAlert"}')
    prometheus: list[Alert] = sorted((one["severity"], one["kind"], one["subject"]) for one in firing)
    require(prometheus == web_ui, f"Prometheus has {prometheus}, and the web UI has {web_ui}")

    # `ctool` also reports each host that it cannot reach itself, so it can have more warnings.
    ctool = counting(site.query("status"))
    difference = f"`ctool status` has {ctool}, and the web UI has {web_ui}"
    for severity in NAGIOS_CODES:
        extra = sum(one["level"] == severity for one in ctool) - sum(one[0] == severity for one in web_ui)
        require(extra == 0 or (extra > 0 and severity == "warning" and web_ui), difference)

    code = max((NAGIOS_CODES[severity] for severity, _, _ in web_ui), default=0)
    allowed = {code, 3} if status["summary"]["is_partly_unknown"] else {code}
    require(nagios_code(site) in allowed, f"the exit code of `--nagios` is none of {allowed}; {difference}")
    print(f"  all three have {ids}", flush=True)
    return True


def check_one_verdict(site: Site, expected: Expectation) -> None:
    if not site.is_on(WEB_HOST):
        require(nagios_code(site) != 0, "`ctool status --nagios` is OK without the web UI")
        return

    add_user = f"coordinatool-web user add verdict{time.monotonic_ns()} --token"
    token = wait(f"{WEB_HOST} has booted", lambda: site.run(WEB_HOST, add_user).strip())
    start_prometheus(site, token)
    wait("the web UI, `ctool status` and Prometheus agree", lambda: agree(site, token, expected))
    site.run(WEB_HOST, "systemctl stop prometheus")
