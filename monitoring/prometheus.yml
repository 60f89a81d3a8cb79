# An example for Prometheus. Replace the addresses; the alerts and dashboards need the names of the jobs.
rule_files: [keymesh.rules.yml]

scrape_configs:
  # The doors of all nodes (listen.door).
  - job_name: keymesh
    scheme: https
    # Each node signs its own certificate.
    tls_config: { insecure_skip_verify: true }
    static_configs:
      - targets: ["10.0.0.1:7401", "10.0.0.2:7401", "10.0.0.3:7401"]

  # [monitoring] listen of all gateways.
  - job_name: keymesh-gateway
    static_configs:
      - targets: ["10.0.1.1:9464", "10.0.1.2:9464"]

  # The pods in the namespace keymesh-csi. Inside their cluster, find them with kubernetes_sd_configs instead.
  - job_name: keymesh-csi
    static_configs:
      - targets: ["10.0.2.1:9465", "10.0.2.2:9465"]
