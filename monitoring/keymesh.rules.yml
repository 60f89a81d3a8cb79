# Alerts for Prometheus 2.42 or newer; prometheus.yml has the jobs.
#
# Each runbook_url leads to the copy of docs/reference/troubleshooting.md in the package keymesh. For links that open in a browser,
# replace file:///usr/share/doc/keymesh with the address at which you can read docs/reference/.
#
# A node that is down has no metrics, which would end its alerts. So alerts about tenants and the mesh use the highest value
# of all nodes, and those about one node continue until KeymeshNodeDown begins.
groups:
  - name: keymesh-nodes
    rules:
      - alert: KeymeshNotMonitored
        expr: absent(up{job="keymesh"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Prometheus has no nodes to watch; check the job `keymesh`
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#monitoring-has-gaps
      - alert: KeymeshFewNodesServe
        expr: (sum(keymesh_serving{job="keymesh"}) or vector(0)) < 0.5 * count(up{job="keymesh"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Fewer than half of the nodes serve agents; start the others, or read their /healthz
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-node-does-not-answer
      - alert: KeymeshNodeDown
        expr: up{job="keymesh"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer; start it, or replace it"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-node-does-not-answer
      - alert: KeymeshNodeNeedsAttention
        expr: keymesh_healthy{job="keymesh"} == 0
        for: 10m
        keep_firing_for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is limited; its /healthz says why, and what to do"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-node-is-unhealthy
      - alert: KeymeshAuditLogChanged
        expr: keymesh_audit_intact{job="keymesh"} == 0
        keep_firing_for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Another program changed the audit log of {{ $labels.instance }}, which therefore releases no keys"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#the-audit-log-was-changed
      - alert: KeymeshSharesMissing
        expr: keymesh_missing_shares{job="keymesh"} > 0
        for: 10m
        keep_firing_for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lacks shares of root keys ({{ $value }}); see keymesh root repair"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-share-is-missing
      - alert: KeymeshDiskFillsUp
        expr: predict_linear(keymesh_disk_free_bytes{job="keymesh"}[6h], 4 * 86400) < 0
        for: 1h
        keep_firing_for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four days, and no keys will be released then"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#the-disk-is-full
      - alert: KeymeshSlowReleases
        expr: >-
          histogram_quantile(0.99, sum by (instance, le) (rate(keymesh_release_seconds_bucket{job="keymesh"}[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One release in a hundred takes more than 500 ms at {{ $labels.instance }}; check its disk and load"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#releases-are-slow
      - alert: KeymeshAuditNotForwarded
        expr: >-
          increase(keymesh_audit_forward_dropped_total{job="keymesh"}[10m]) > 0
          or max by (job, instance) (keymesh_condition{job="keymesh",code="unforwarded-audit-records"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "A collector does not accept the audit records of {{ $labels.instance }}"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#monitoring-has-gaps
      - alert: KeymeshConsoleCertificateEnds
        expr: (keymesh_console_certificate_end_seconds{job="keymesh"} > 0) - time() < 14 * 86400
        for: 1h
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The certificate of the web console of {{ $labels.instance }} expires in {{ humanizeDuration $value }}"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshVersionsDiffer
        expr: count(count by (version, level) (keymesh_build_info{job="keymesh"})) > 1
        for: 1d
        labels: { severity: info }
        annotations:
          summary: Nodes run different versions; finish the upgrade
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning

  # The conditions that `keymesh status` lists. Left out are those with an alert of their own in this file.
  - name: keymesh-conditions
    rules:
      - alert: KeymeshMachinesGetNoKeys
        expr: >-
          max by (code) (keymesh_condition{job="keymesh",severity="critical",code!~"not-serving|.*-halted"}) > 0
        for: 1m
        keep_firing_for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Machines get no keys, or only until leases end ({{ $labels.code }}); run keymesh status"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#no-machine-gets-a-key
      - alert: KeymeshNextFailure
        expr: >-
          max by (code) (keymesh_condition{job="keymesh",severity="warning",
          code!~"silent-node|missing-share|old-mesh-backup|expir.*|unforwarded.*|ending-clients|old-keys|exposed-keys",
          code!~".*-fleet|overdue-renewals"}) > 0
        for: 1h
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: "A failure or a date could soon stop machines or destroy keys ({{ $labels.code }}); run keymesh status"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshFleetBlocked
        expr: max by (code) (keymesh_condition{job="keymesh",code=~".*-fleet|overdue-renewals"}) > 0
        for: 5m
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Machines of a fleet do not enrol or renew ({{ $labels.code }}); run keymesh status"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshWeakness
        expr: >-
          max by (code) (keymesh_condition{job="keymesh",severity="info",
          code!~".*proposals|untested-holders|aging-keys|uncopied-generations|keys-without-backup"}) > 0
        for: 1d
        keep_firing_for: 1h
        labels: { severity: info }
        annotations:
          summary: "A weakness should be removed in the next months ({{ $labels.code }}); run keymesh status"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning

  - name: keymesh-upkeep
    rules:
      - alert: KeymeshReleasesHalted
        expr: max(keymesh_halted_tenants{job="keymesh"}) > 0
        keep_firing_for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Admins or operators halted key releases (tenants: {{ $value }}); see keymesh halt status"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#releases-are-halted
      - alert: KeymeshBackupOld
        expr: time() - max(max_over_time(keymesh_backup_verified_timestamp_seconds{job="keymesh"}[1d])) > 7 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: No backup of the last week was verified; create one and run keymesh backup verify
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      # A node has the value 0 if it knows no recovery holders, for example because no tenant is placed on it.
      - alert: KeymeshDrillOld
        expr: >-
          time() - min(keymesh_recovery_drill_timestamp_seconds{job="keymesh"} > 0) > 183 * 86400
          or max(keymesh_recovery_drill_timestamp_seconds{job="keymesh"}) == 0
        for: 1d
        labels: { severity: info }
        annotations:
          summary: Recovery holders passed no drill in the last half year; see keymesh root drill
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshCertificatesEnd
        expr: max(keymesh_evidence_certificates_ending{job="keymesh"}) > 0
        for: 1h
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Certificates that verify new machines have expired or expire within 30 days ({{ $value }}); see keymesh evidence list"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshClientsEnd
        expr: max(keymesh_clients_ending{job="keymesh"}) > 0
        for: 1h
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Clients of gateways stop working within 30 days ({{ $value }}); see keymesh client list"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshKeysExpire
        expr: max(keymesh_keys_expiring{job="keymesh"}) > 0
        for: 1h
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Keys or keyrings expire within 30 days ({{ $value }}); see keymesh report keys"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshKeysTooOld
        expr: max(keymesh_keys_near_max_age{job="keymesh"} + keymesh_keys_past_max_age{job="keymesh"}) > 0
        for: 1h
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Keys reach their maximum age ({{ $value }}); run keymesh key rotate --due"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshKeysOfReplacedRoots
        expr: max(keymesh_keys_of_replaced_roots{job="keymesh"}) > 0
        for: 1h
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: "A replaced root protected keys that are in use ({{ $value }}); run keymesh key rotate --due"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshGenerationsToCopy
        expr: max(keymesh_generations_to_copy{job="keymesh"}) > 0
        for: 1h
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: Leased keys still need a replaced root; see keymesh root replace --status
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshApprovalsWait
        expr: max(keymesh_pending_approvals{job="keymesh"}) > 0
        for: 5m
        keep_firing_for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Requests for keys wait for approvers ({{ $value }}); see keymesh inbox"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#one-machine-gets-no-key
      - alert: KeymeshDisksWait
        expr: max(keymesh_pending_disks{job="keymesh"}) > 0
        for: 10m
        keep_firing_for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Machines wait for the keys of disks ({{ $value }}); see keymesh inbox"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#one-machine-gets-no-key
      - alert: KeymeshProposalsWait
        expr: max(keymesh_pending_proposals{job="keymesh"}) > 0
        for: 1d
        keep_firing_for: 1h
        labels: { severity: info }
        annotations:
          summary: "Proposals have waited for endorsements for a day ({{ $value }}); see keymesh pending"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-change-has-no-effect

  - name: keymesh-gateways
    rules:
      - alert: KeymeshGatewayDown
        expr: up{job="keymesh-gateway"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The gateway {{ $labels.instance }} does not answer; its clients need another one"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alert: KeymeshGatewayNotServed
        expr: keymesh_gateway_health{job="keymesh-gateway",state="serving"} == 0
        for: 1m
        keep_firing_for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Custodians do not serve the gateway {{ $labels.instance }}; its /healthz says why"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alert: KeymeshGatewayClientsOld
        expr: keymesh_gateway_clients_age_seconds{job="keymesh-gateway"} > 300
        for: 1m
        keep_firing_for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The gateway {{ $labels.instance }} does not learn of new and revoked clients"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alert: KeymeshGatewayRequestsFail
        expr: >-
          sum by (instance) (rate(keymesh_gateway_requests_total{job="keymesh-gateway",outcome=~"refused|unavailable"}[5m]))
          > 0.05 * sum by (instance) (rate(keymesh_gateway_requests_total{job="keymesh-gateway"}[5m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.instance }} fail; its log and the audit log say why"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      # Writes need more custodians than reads, and are too rare to show in the share of all requests.
      - alert: KeymeshGatewayWritesFail
        expr: >-
          sum by (instance) (rate(keymesh_gateway_writes_total{job="keymesh-gateway",outcome=~"refused|unavailable|unknown"}[15m]))
          > 0.5 * sum by (instance) (rate(keymesh_gateway_writes_total{job="keymesh-gateway"}[15m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Most writes through {{ $labels.instance }} fail; its log says why"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      # The limit applies to all gateways of a client together.
      - alert: KeymeshGatewayClientNearLimit
        expr: sum by (client, keyring) (keymesh_gateway_client_hourly_ratio{job="keymesh-gateway"}) >= 0.8
        for: 1m
        keep_firing_for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The client {{ $labels.client }} has used 80 % of its hourly limit; raise it with keymesh client add --hourly"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alert: KeymeshGatewayClientThrottled
        expr: max by (client, keyring) (keymesh_gateway_client_throttled{job="keymesh-gateway"}) == 1
        for: 1m
        keep_firing_for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Nodes throttle the client {{ $labels.client }}; check its hourly limit"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alert: KeymeshGatewayIssuerUnreachable
        expr: keymesh_gateway_unreachable_issuers{job="keymesh-gateway"} > 0
        for: 15m
        keep_firing_for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot fetch an issuer's keys, so logins fail within a day; its log says why"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshGatewayClientEnds
        expr: keymesh_gateway_client_end_seconds{job="keymesh-gateway"} - time() < 30 * 86400
        for: 1h
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The client {{ $labels.client }} stops working in {{ humanizeDuration $value }}; renew its registration"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alert: KeymeshGatewayCertificateEnds
        expr: keymesh_gateway_certificate_end_seconds{job="keymesh-gateway"} - time() < 14 * 86400
        for: 1h
        keep_firing_for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.protocol }} certificate of {{ $labels.instance }} expires in {{ humanizeDuration $value }}"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning

  - name: keymesh-csi
    rules:
      - alert: KeymeshCsiDown
        expr: up{job="keymesh-csi"} == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "keymesh-csi on {{ $labels.instance }} does not answer, so no volume of its driver mounts there"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#kubernetes-volumes-fail
      - alert: KeymeshCsiDriverUnreachable
        expr: keymesh_csi_driver_up{job="keymesh-csi"} == 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "keymesh-csi on {{ $labels.instance }} cannot reach its driver"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#kubernetes-volumes-fail
      - alert: KeymeshCsiNoGateway
        expr: max by (instance) (keymesh_csi_gateway_up{job="keymesh-csi"}) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No gateway serves {{ $labels.instance }}, so encrypted volumes do not open there"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#kubernetes-volumes-fail
      - alert: KeymeshCsiVolumesFail
        expr: sum by (instance) (rate(keymesh_csi_calls_total{job="keymesh-csi",volume="encrypted",outcome!="ok"}[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Calls about encrypted volumes keep failing on {{ $labels.instance }}; the pods' events say why"
          runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#kubernetes-volumes-fail
