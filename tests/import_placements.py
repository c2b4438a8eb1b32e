#!/usr/bin/env python3
"""Checks `ha import` against Pacemaker's own scheduler.

Usage: tests/import_placements.py COORDINATOOL_CLIENT CIB.xml...

For each CIB that imports with exit code 0, the script picks placements that the result allows: each group on one of its
hosts, or stopped. It bans every resource from all other nodes and runs crm_simulate. A ban cannot enable a placement, so a
resource that Pacemaker then does not start is one that the original forbids there. The exit code is 1 if there is any.

Needs crm_simulate (Debian: pacemaker-cli-utils) and PyYAML. It contacts no cluster.
"""

import collections
import copy
import itertools
import math
import random
import re
import subprocess
import sys
import xml.etree.ElementTree as ET

import yaml

# With more placements than this, each group is tried on each of its hosts, and this many are added at random.
MAX_PLACEMENTS = 12
HEALTH_ATTRIBUTES = {"healthLNET": "pingd", "healthLUSTRE": "lustred", "ping": "pingd"}
START = re.compile(r"\* Start +([^ :]+)\S* +\( *(\S+) *\) *$", re.MULTILINE)


def run_import(client, text):
    """Returns the configuration, or None if the import fails."""
    result = subprocess.run([client, "ha", "import", "-"], input=text, capture_output=True, text=True)
    if result.returncode not in (0, 1):
        raise RuntimeError(result.stderr)
    return yaml.load(result.stdout, yaml.BaseLoader) if result.returncode == 0 else None


def add_pair(parent, set_name, set_id, name, value):
    pairs = ET.SubElement(parent, set_name, id=set_id)
    ET.SubElement(pairs, "nvpair", id=f"{set_id}-pair", name=name, value=value)


def make_distinct(cib):
    """Test CIBs have many equal resources, which the HA configuration rejects. Gives each one its own parameter."""
    for primitive in cib.iterfind("configuration/resources//primitive"):
        if primitive.get("class") != "stonith":
            add_pair(primitive, "instance_attributes", f"check-{primitive.get('id')}", "check_id", primitive.get("id"))


def tree(config, root):
    resource = next(resource for resource in config["resources"] if resource["name"] == root)
    return [resource] + [member for child in resource["dependents"] for member in tree(config, child)]


def placements(config):
    groups = config["resource_groups"]
    choices = [[group["home_host"], *group["failover_hosts"], None] for group in groups]
    if math.prod(map(len, choices)) <= MAX_PLACEMENTS:
        picks = list(itertools.product(*choices))
    else:
        generator = random.Random(0)
        picks = [[hosts[index % len(hosts)] for hosts in choices] for index in range(max(map(len, choices)))]
        picks += [[generator.choice(hosts) for hosts in choices] for _ in range(MAX_PLACEMENTS)]
    for pick in picks:
        placement = dict(zip((group["root"] for group in groups), pick))
        for group in groups:
            if any(placement[other] == placement[group["root"]] for other in group.get("apart_from", [])):
                placement[group["root"]] = None
        yield placement


def make_idle(cib, config):
    """Makes all nodes online and healthy, with nothing running, and lets Pacemaker 2.1 read the CIB."""
    cib.attrib.pop("crm_feature_set", None)
    cib.attrib.update({"validate-with": "none", "have-quorum": "1"})
    for pair in cib.iterfind("configuration/crm_config//nvpair"):
        if pair.get("name") in ("stonith-enabled", "maintenance-mode"):
            pair.set("value", "false")
    add_pair(cib.find("configuration/crm_config"), "cluster_property_set", "check", "stonith-enabled", "false")
    old_status = cib.find("status")
    if old_status is not None:
        cib.remove(old_status)
    status = ET.SubElement(cib, "status")
    for node in cib.iterfind("configuration/nodes/node"):
        name = node.get("uname")
        online = {"in_ccm": "true", "crmd": "online", "join": "member", "expected": "member"}
        state = ET.SubElement(status, "node_state", id=node.get("id"), uname=name, **online)
        attributes = ET.SubElement(state, "transient_attributes", id=node.get("id"))
        for clone in (clone for clone in config.get("clones", []) if name in clone["hosts"]):
            for resource in tree(config, clone["root"]):
                default = HEALTH_ATTRIBUTES.get(resource["kind"].split("/")[-1])
                if default:
                    get = resource["parameters"].get
                    set_id = f"check-{name}-{resource['name']}"
                    add_pair(attributes, "instance_attributes", set_id, get("name", default), get("multiplier", "1"))


def refused(cib, config, placement):
    """Returns the resources and hosts of a placement that Pacemaker does not start."""
    cib = copy.deepcopy(cib)
    constraints = cib.find("configuration/constraints")
    expected = set()
    for root, host in placement.items():
        for name in (resource["name"] for resource in tree(config, root)):
            if host:
                expected.add((name, host))
            for other in (other["hostname"] for other in config["hosts"] if other["hostname"] != host):
                ET.SubElement(constraints, "rsc_location", id=f"check-{name}-{other}", rsc=name, node=other, score="-INFINITY")
    for clone in config.get("clones", []):
        expected.update(itertools.product((resource["name"] for resource in tree(config, clone["root"])), clone["hosts"]))
    text = ET.tostring(cib, encoding="unicode")
    result = subprocess.run(["crm_simulate", "--xml-pipe", "--run"], input=text, capture_output=True, text=True, check=True)
    return expected - set(START.findall(result.stdout))


def main(client, *paths):
    counts = collections.Counter()
    for path in paths:
        counts["CIBs"] += 1
        with open(path, encoding="utf-8") as file:
            text = file.read()
        cib = ET.fromstring(text)
        config = run_import(client, text)
        outcome = "exit 0"
        if config is None:
            make_distinct(cib)
            config = run_import(client, ET.tostring(cib, encoding="unicode"))
            outcome = "exit 1" if config is None else "exit 0 with distinct parameters"
        counts[outcome] += 1
        if config is None:
            continue
        make_idle(cib, config)
        for placement in placements(config):
            counts["placements"] += 1
            missing = refused(cib, config, placement)
            if missing:
                counts["CIBs with a forbidden placement"] += 1
                print(f"{path}: Pacemaker does not start {sorted(missing)} in {placement}", flush=True)
                break
    print(dict(counts))
    return 1 if counts["CIBs with a forbidden placement"] else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
