# shellcheck shell=sh disable=SC2043
# firewalld deletes a service from its zones when the service's file vanishes. If it is not running at that time,
# version 1.3 later rejects its whole configuration. So keep the definitions that are in use.
if [ "$1" = remove ] && [ -z "${DPKG_ROOT:-}" ]; then
	for name in NAMES; do
		if [ ! -e "/etc/firewalld/services/$name.xml" ] && grep -qrsF --include='*.xml' "\"$name\"" /etc/firewalld; then
			# A running firewalld ignores a copy that it has not written itself (`update_service_from_path`).
			firewall-cmd --quiet --permanent --service="$name" --set-short="$name" 2>/dev/null ||
				install -D -m 644 "/usr/lib/firewalld/services/$name.xml" "/etc/firewalld/services/$name.xml" || true
		fi
	done
fi
