# shellcheck shell=sh disable=SC2043
# firewalld deletes a service from its zones when the service's file vanishes. If it is not running at that time,
# version 1.3 later rejects its whole configuration. So keep the definitions that are in use.
if [ "$1" = remove ] && [ -z "${DPKG_ROOT:-}" ]; then
	for name in NAMES; do
		if [ ! -e "/etc/firewalld/services/$name.xml" ] && grep -qrsF --include='*.xml' "\"$name\"" /etc/firewalld; then
			install -D -m 644 "/usr/lib/firewalld/services/$name.xml" "/etc/firewalld/services/$name.xml" || true
			# A running firewalld notices the copy after 5 s, and may notice the removal first (`Watcher` in its
			# core/watcher.py). A reload would discard its runtime rules.
			for _ in 1 2 3 4 5 6 7 8 9 10; do
				firewall-cmd --permanent --path-service="$name" 2>/dev/null | grep -q ^/usr/ || break
				sleep 1
			done
		fi
	done
fi
