# A sample configuration of Prometheus. The alert rules need job names that start like these. Give each further
# file system or cluster its own job, such as coordinatool-hsm-home, and list all its standbys.
rule_files:
  # If the site runs the web UI, replace this with web-alerts.yml.
  - alerts.yml

scrape_configs:
  # In coordinatool.conf: metrics_listen 0.0.0.0:5140
  - job_name: coordinatool-hsm
    static_configs:
      - targets: ['hsm1:5140', 'hsm2:5140']

  # In policy.yaml: metrics_listen: 0.0.0.0:5141
  - job_name: coordinatool-policy
    static_configs:
      - targets: ['hsm1:5141']

  # In COORDINATOOL_HA_OPTS: --metrics-listen 0.0.0.0:5142
  - job_name: coordinatool-ha
    static_configs:
      - targets: ['mgmt1:5142', 'mgmt2:5142', 'mgmt3:5142']

  - job_name: coordinatool-observer
    static_configs:
      - targets: ['mds1:32221', 'mds2:32221', 'oss1:32221', 'oss2:32221']
    # For observers with --certificate: ctool cert issue prometheus --role viewer
    #scheme: https
    #tls_config: {ca_file: ca.crt, cert_file: prometheus.crt, key_file: prometheus.key}

  # coordinatool-web user add prometheus --token
  - job_name: coordinatool-web
    static_configs:
      - targets: ['mgmt1:8043']
    scheme: https
    tls_config: {ca_file: ca.crt}
    authorization: {credentials_file: web-token}
