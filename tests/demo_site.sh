#!/bin/bash
# Sets up a site of 14 containers on this machine with `ctool setup`, and cuts its power. The containers run systemd
# and install coordinatool's Debian packages. It needs root, and on Debian installs the tools that it needs.
#
#     --full    run all scenarios, including the loss of each host
#     --shell   open a shell on a site that is not set up yet, to follow docs/start/site.md yourself
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/demo_build.sh
. tests/site/prepare.sh

prepare_site
# The soak test is a long job. The tests of its checks need no site, so CI runs them here with every change.
[[ -z ${CI:-} ]] || tests/acceptance/soak/test_checks.py
[[ " $* " != *" --full "* && " $* " != *" use_valkey "* ]] || download_valkey
exec tests/site/story.py "${lab_options[@]}" "$@"
