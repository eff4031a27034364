# Scrapes the nodes of `corelane dev --nodes 3`. Use one job per cluster.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: corelane
    static_configs:
      - targets: [127.0.0.1:9404, 127.0.0.1:9405, 127.0.0.1:9406]
        # With this label, the alerts also notice a cluster that has never been scraped.
        labels: { app: corelane }
    # For a secured cluster:
    # scheme: https
    # tls_config: { ca_file: ca.crt }
    # basic_auth: { username: admin, password_file: admin-password }
