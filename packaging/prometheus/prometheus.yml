# Scrapes all boards of a Solder cluster. To set it up, see
# /usr/share/doc/solder/docs/operate/monitoring.md. Paths are relative to this file.

global:
  scrape_interval: 30s
  evaluation_interval: 30s

rule_files:
  - solder-alerts.yml

scrape_configs:
  # Solder's rules need a job name that starts with "solder". etcd's dashboard and alerts need one
  # that contains "etcd".
  - job_name: solder-etcd
    authorization: &token
      credentials_file: solder-token
    tls_config: &tls
      ca_file: solder-ca.crt
    http_sd_configs: &boards
      # Replace 10.0.0.5 with the address of any board.
      - url: https://10.0.0.5:2379/prometheus/boards
        refresh_interval: 1m
        authorization: *token
        tls_config: *tls
    relabel_configs:
      # The rules expect the board's name in `instance`.
      - source_labels: [__meta_solder_instance]
        target_label: instance

  # If the address above stops responding, Prometheus silently keeps its last list of boards. This
  # job has that address as its only target, and stores only whether it is up.
  - job_name: solder-discovery
    scrape_interval: 2m
    authorization: *token
    tls_config: *tls
    http_sd_configs: *boards
    relabel_configs:
      - source_labels: [__meta_url]
        regex: (https?)://.*
        target_label: __scheme__
      - source_labels: [__meta_url]
        regex: https?://([^/]+)/.*
        target_label: __address__
    metric_relabel_configs:
      - source_labels: [__name__]
        regex: .*
        action: drop
