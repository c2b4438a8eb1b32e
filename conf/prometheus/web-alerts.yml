# Prometheus alert rules that forward the alerts of the web UI, which include those of all other services. Use this
# file instead of alerts.yml. Prometheus then agrees with the dashboard and with `ctool status`, and knows which alerts
# are muted or planned. The rules need the job name of prometheus.yml.
groups:
  - name: coordinatool
    rules:
      - alert: LustreAlert
        expr: max without (state) (coordinatool_web_alert{state=~"open|acknowledged"})
        annotations:
          summary: The web UI reports {{ $labels.kind }} for {{ $labels.subject }}.
          description: Run `ctool status incidents`, or open the dashboard.
      - alert: LustreHealthUnknown
        expr: coordinatool_web_unknown == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The web UI lacks data that it needs to judge the site.
          description: Run `ctool status`, or open the dashboard.
      - alert: WebUiDown
        expr: up{job=~"coordinatool-web.*"} == 0 or absent(up{job=~"coordinatool-web.*"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot query the web UI, so it learns of no other alert.
          description: Run `systemctl status coordinatool-web` on its host, and `ctool status`.
