# A configuration of Prometheus for one mesh; see /usr/share/doc/ganglion/metrics.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: ganglion
    # Any agent with the setting http lists all targets. Name two or three agents, so that the
    # list stays current while one is down. Prometheus merges equal targets.
    http_sd_configs:
      - url: http://127.0.0.1:7980/v1/prometheus
        refresh_interval: 15s
