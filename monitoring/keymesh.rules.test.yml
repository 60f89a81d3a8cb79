# `promtool test rules keymesh.rules.test.yml`. Times start at 0, so that a timestamp of 0 is the start of a test.
rule_files: [keymesh.rules.yml]
evaluation_interval: 1m

tests:
  - name: a mesh without problems has no alerts
    interval: 1m
    input_series:
      - { series: 'up{job="keymesh",instance="n1"}', values: 1x1600 }
      - { series: 'up{job="keymesh",instance="n2"}', values: 1x1600 }
      - { series: 'up{job="keymesh-gateway",instance="g1"}', values: 1x1600 }
      - { series: 'keymesh_serving{job="keymesh",instance="n1"}', values: 1x1600 }
      - { series: 'keymesh_serving{job="keymesh",instance="n2"}', values: 1x1600 }
      - { series: 'keymesh_healthy{job="keymesh",instance="n1"}', values: 1x1600 }
      - { series: 'keymesh_audit_intact{job="keymesh",instance="n1"}', values: 1x1600 }
      - { series: 'keymesh_missing_shares{job="keymesh",instance="n1"}', values: 0x1600 }
      - { series: 'keymesh_disk_free_bytes{job="keymesh",instance="n1"}', values: 10000000000-1000x1600 }
      - { series: 'keymesh_audit_forward_dropped_total{job="keymesh",instance="n1"}', values: 7x1600 }
      - { series: 'keymesh_release_seconds_bucket{job="keymesh",instance="n1",le="0.001"}', values: 0+100x1600 }
      - { series: 'keymesh_release_seconds_bucket{job="keymesh",instance="n1",le="+Inf"}', values: 0+100x1600 }
      # The console of n2 has no certificate from a file.
      - { series: 'keymesh_console_certificate_end_seconds{job="keymesh",instance="n1"}', values: 9999999x1600 }
      - { series: 'keymesh_console_certificate_end_seconds{job="keymesh",instance="n2"}', values: 0x1600 }
      - { series: 'keymesh_build_info{job="keymesh",instance="n1",version="0.1.0",level="3"}', values: 1x1600 }
      - { series: 'keymesh_build_info{job="keymesh",instance="n2",version="0.1.0",level="3"}', values: 1x1600 }
      - { series: 'keymesh_halted_tenants{job="keymesh",instance="n1"}', values: 0x1600 }
      - { series: 'keymesh_condition{job="keymesh",instance="n1",code="old-backup",severity="warning"}', values: 0x1600 }
      - { series: 'keymesh_backup_verified_timestamp_seconds{job="keymesh",instance="n1"}', values: 1+60x1600 }
      # No tenant is placed on n2.
      - { series: 'keymesh_recovery_drill_timestamp_seconds{job="keymesh",instance="n1"}', values: 1+60x1600 }
      - { series: 'keymesh_recovery_drill_timestamp_seconds{job="keymesh",instance="n2"}', values: 0x1600 }
      - { series: 'keymesh_evidence_certificates_ending{job="keymesh",instance="n1"}', values: 0x1600 }
      - { series: 'keymesh_clients_ending{job="keymesh",instance="n1"}', values: 0x1600 }
      - { series: 'keymesh_keys_expiring{job="keymesh",instance="n1"}', values: 0x1600 }
      - { series: 'keymesh_keys_near_max_age{job="keymesh",instance="n1"}', values: 0x1600 }
      - { series: 'keymesh_keys_past_max_age{job="keymesh",instance="n1"}', values: 0x1600 }
      - { series: 'keymesh_keys_of_replaced_roots{job="keymesh",instance="n1"}', values: 0x1600 }
      - { series: 'keymesh_generations_to_copy{job="keymesh",instance="n1"}', values: 0x1600 }
      # Proposals that are endorsed within hours.
      - { series: 'keymesh_pending_proposals{job="keymesh",instance="n1"}', values: 2x600 0x400 1x600 }
      - { series: 'keymesh_gateway_health{job="keymesh-gateway",instance="g1",state="serving"}', values: 1x1600 }
      - { series: 'keymesh_gateway_health{job="keymesh-gateway",instance="g1",state="rejected"}', values: 0x1600 }
      - { series: 'keymesh_gateway_clients_age_seconds{job="keymesh-gateway",instance="g1"}', values: 5x1600 }
      - series: keymesh_gateway_requests_total{job="keymesh-gateway",instance="g1",protocol="kmip",outcome="ok"}
        values: 0+100x1600
      - series: keymesh_gateway_requests_total{job="keymesh-gateway",instance="g1",protocol="kmip",outcome="refused"}
        values: 0+1x1600
      - series: keymesh_gateway_writes_total{job="keymesh-gateway",instance="g1",protocol="kmip",outcome="ok"}
        values: 0+10x1600
      - series: keymesh_gateway_writes_total{job="keymesh-gateway",instance="g1",protocol="kmip",outcome="unknown"}
        values: 0+1x1600
      - series: keymesh_gateway_client_hourly_ratio{job="keymesh-gateway",instance="g1",client="db",keyring="ring_00"}
        values: 0.7x1600
      - series: keymesh_gateway_client_throttled{job="keymesh-gateway",instance="g1",client="db",keyring="ring_00"}
        values: 0x1600
      - { series: 'keymesh_gateway_unreachable_issuers{job="keymesh-gateway",instance="g1"}', values: 0x1600 }
      - { series: 'keymesh_gateway_client_end_seconds{job="keymesh-gateway",instance="g1",client="db"}', values: 9999999x1600 }
      - { series: 'keymesh_gateway_certificate_end_seconds{job="keymesh-gateway",instance="g1"}', values: 9999999x1600 }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 10m, exp_samples: [{ labels: '{}', value: 0 }] }
      - { expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 26h, exp_samples: [{ labels: '{}', value: 0 }] }

  - name: nodes that go down with their metrics
    interval: 1m
    input_series:
      - { series: 'up{job="keymesh",instance="n1"}', values: 1x60 }
      - { series: 'up{job="keymesh",instance="n2"}', values: 1x20 0x40 }
      - { series: 'up{job="keymesh",instance="n3"}', values: 1x20 0x40 }
      - { series: 'keymesh_serving{job="keymesh",instance="n1"}', values: 1x60 }
      - { series: 'keymesh_serving{job="keymesh",instance="n2"}', values: 1x20 stale }
      - { series: 'keymesh_serving{job="keymesh",instance="n3"}', values: 1x20 stale }
      - { series: 'keymesh_healthy{job="keymesh",instance="n2"}', values: 0x20 stale }
    alert_rule_test:
      - { alertname: KeymeshFewNodesServe, eval_time: 19m }
      - alertname: KeymeshFewNodesServe
        eval_time: 23m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: Fewer than half of the nodes serve agents; start the others, or read their /healthz
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-node-does-not-answer
      - alertname: KeymeshNodeDown
        eval_time: 24m
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh, instance: n2 }
            exp_annotations:
              summary: "n2 does not answer; start it, or replace it"
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-node-does-not-answer
          - exp_labels: { severity: warning, job: keymesh, instance: n3 }
            exp_annotations:
              summary: "n3 does not answer; start it, or replace it"
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-node-does-not-answer
    promql_expr_test:
      # At no time is there no alert about n2.
      - expr: min_over_time((count(ALERTS{alertstate="firing",instance="n2"}) or vector(0))[45m:1m])
        eval_time: 58m
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: conditions without an alert of their own
    interval: 1m
    input_series:
      - series: keymesh_condition{job="keymesh",instance="n1",code="too-few-custodians",severity="critical"}
        values: 2x1600
      - series: keymesh_condition{job="keymesh",instance="n2",code="too-few-custodians",severity="critical"}
        values: 0x1600
      - series: keymesh_condition{job="keymesh",instance="n1",code="releases-halted",severity="critical"}
        values: 1x1600
      - { series: 'keymesh_condition{job="keymesh",instance="n1",code="old-backup",severity="warning"}', values: 3x1600 }
      - { series: 'keymesh_condition{job="keymesh",instance="n1",code="old-keys",severity="warning"}', values: 1x1600 }
      - { series: 'keymesh_condition{job="keymesh",instance="n1",code="one-admin",severity="info"}', values: 1x1600 }
      - { series: 'keymesh_condition{job="keymesh",instance="n1",code="full-fleet",severity="warning"}', values: 1x1600 }
      - series: keymesh_condition{job="keymesh",instance="n1",code="keys-without-backup",severity="info"}
        values: 1x1600
    alert_rule_test:
      - alertname: KeymeshMachinesGetNoKeys
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, code: too-few-custodians }
            exp_annotations:
              summary: Machines get no keys, or only until leases end (too-few-custodians); run keymesh status
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#no-machine-gets-a-key
      - alertname: KeymeshNextFailure
        eval_time: 2h
        exp_alerts:
          - exp_labels: { severity: warning, code: old-backup }
            exp_annotations:
              summary: A failure or a date could soon stop machines or destroy keys (old-backup); run keymesh status
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshFleetBlocked
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, code: full-fleet }
            exp_annotations:
              summary: Machines of a fleet do not enrol or renew (full-fleet); run keymesh status
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshWeakness
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: info, code: one-admin }
            exp_annotations:
              summary: A weakness should be removed in the next months (one-admin); run keymesh status
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning

  - name: all nodes are down
    interval: 1m
    input_series:
      - { series: 'up{job="keymesh",instance="n1"}', values: 0x20 }
    alert_rule_test:
      - alertname: KeymeshFewNodesServe
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: Fewer than half of the nodes serve agents; start the others, or read their /healthz
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-node-does-not-answer

  - name: Prometheus knows no nodes
    interval: 1m
    input_series:
      - { series: 'up{job="other",instance="n1"}', values: 1x20 }
    alert_rule_test:
      - alertname: KeymeshNotMonitored
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: critical, job: keymesh }
            exp_annotations:
              summary: Prometheus has no nodes to watch; check the job `keymesh`
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#monitoring-has-gaps

  - name: problems of one node
    interval: 1m
    input_series:
      - { series: 'up{job="keymesh",instance="n1"}', values: 1x180 }
      - { series: 'keymesh_healthy{job="keymesh",instance="n1"}', values: 0x180 }
      - { series: 'keymesh_audit_intact{job="keymesh",instance="n1"}', values: 0x180 }
      - { series: 'keymesh_missing_shares{job="keymesh",instance="n1"}', values: 2x180 }
      # A megabyte per minute, with four gigabytes left.
      - { series: 'keymesh_disk_free_bytes{job="keymesh",instance="n1"}', values: 4000000000-1000000x180 }
      - { series: 'keymesh_audit_forward_dropped_total{job="keymesh",instance="n1"}', values: 0+1x180 }
      - { series: 'keymesh_console_certificate_end_seconds{job="keymesh",instance="n1"}', values: 93600x180 }
      - { series: 'keymesh_release_seconds_bucket{job="keymesh",instance="n1",le="0.5"}', values: 0+90x180 }
      - { series: 'keymesh_release_seconds_bucket{job="keymesh",instance="n1",le="2"}', values: 0+100x180 }
      - { series: 'keymesh_release_seconds_bucket{job="keymesh",instance="n1",le="+Inf"}', values: 0+100x180 }
    alert_rule_test:
      - alertname: KeymeshNodeNeedsAttention
        eval_time: 2h
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh, instance: n1 }
            exp_annotations:
              summary: "n1 is limited; its /healthz says why, and what to do"
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-node-is-unhealthy
      - alertname: KeymeshAuditLogChanged
        eval_time: 2h
        exp_alerts:
          - exp_labels: { severity: critical, job: keymesh, instance: n1 }
            exp_annotations:
              summary: Another program changed the audit log of n1, which therefore releases no keys
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#the-audit-log-was-changed
      - alertname: KeymeshSharesMissing
        eval_time: 2h
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh, instance: n1 }
            exp_annotations:
              summary: n1 lacks shares of root keys (2); see keymesh root repair
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-share-is-missing
      - alertname: KeymeshDiskFillsUp
        eval_time: 2h
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh, instance: n1 }
            exp_annotations:
              summary: The disk of n1 will be full within four days, and no keys will be released then
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#the-disk-is-full
      - alertname: KeymeshAuditNotForwarded
        eval_time: 2h
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh, instance: n1 }
            exp_annotations:
              summary: A collector does not accept the audit records of n1
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#monitoring-has-gaps
      - alertname: KeymeshConsoleCertificateEnds
        eval_time: 2h
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh, instance: n1 }
            exp_annotations:
              summary: The certificate of the web console of n1 expires in 1d 0h 0m 0s
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshSlowReleases
        eval_time: 2h
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1 }
            exp_annotations:
              summary: One release in a hundred takes more than 500 ms at n1; check its disk and load
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#releases-are-slow

  - name: what admins and operators have to do
    interval: 5m
    input_series:
      - { series: 'up{job="keymesh",instance="n1"}', values: 1x320 }
      - { series: 'keymesh_build_info{job="keymesh",instance="n1",version="0.1.0",level="1"}', values: 1x320 }
      - { series: 'keymesh_build_info{job="keymesh",instance="n2",version="0.1.0",level="3"}', values: 1x320 }
      - { series: 'keymesh_halted_tenants{job="keymesh",instance="n1"}', values: 1x320 }
      - { series: 'keymesh_pending_approvals{job="keymesh",instance="n1"}', values: 2x320 }
      - { series: 'keymesh_pending_disks{job="keymesh",instance="n1"}', values: 3x320 }
      - series: keymesh_condition{job="keymesh",instance="n2",code="unforwarded-audit-records",severity="warning"}
        values: 1x320
      # A week and a minute before the test.
      - { series: 'keymesh_backup_verified_timestamp_seconds{job="keymesh",instance="n1"}', values: -604860x320 }
      - { series: 'keymesh_recovery_drill_timestamp_seconds{job="keymesh",instance="n1"}', values: 0x320 }
      - { series: 'keymesh_evidence_certificates_ending{job="keymesh",instance="n1"}', values: 1x320 }
      - { series: 'keymesh_clients_ending{job="keymesh",instance="n1"}', values: 2x320 }
      - { series: 'keymesh_keys_expiring{job="keymesh",instance="n1"}', values: 3x320 }
      - { series: 'keymesh_keys_near_max_age{job="keymesh",instance="n1"}', values: 4x320 }
      - { series: 'keymesh_keys_past_max_age{job="keymesh",instance="n1"}', values: 1x320 }
      - { series: 'keymesh_keys_of_replaced_roots{job="keymesh",instance="n1"}', values: 6x320 }
      - { series: 'keymesh_generations_to_copy{job="keymesh",instance="n1"}', values: 7x320 }
      - { series: 'keymesh_pending_proposals{job="keymesh",instance="n1"}', values: 8x320 }
      - { series: 'keymesh_pending_proposals{job="keymesh",instance="n2"}', values: 0x320 }
    alert_rule_test:
      - { alertname: KeymeshBackupOld, eval_time: 30m }
      - alertname: KeymeshBackupOld
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: No backup of the last week was verified; create one and run keymesh backup verify
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshDrillOld
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: info }
            exp_annotations:
              summary: Recovery holders passed no drill in the last half year; see keymesh root drill
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshVersionsDiffer
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: info }
            exp_annotations:
              summary: Nodes run different versions; finish the upgrade
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshReleasesHalted
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Admins or operators halted key releases (tenants: 1); see keymesh halt status"
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#releases-are-halted
      - alertname: KeymeshCertificatesEnd
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "Certificates that verify new machines have expired or expire within 30 days (1); see keymesh evidence list"
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshClientsEnd
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: Clients of gateways stop working within 30 days (2); see keymesh client list
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshKeysExpire
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: Keys or keyrings expire within 30 days (3); see keymesh report keys
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshKeysTooOld
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: Keys reach their maximum age (5); run keymesh key rotate --due
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshKeysOfReplacedRoots
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: A replaced root protected keys that are in use (6); run keymesh key rotate --due
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshGenerationsToCopy
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: Leased keys still need a replaced root; see keymesh root replace --status
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshAuditNotForwarded
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh, instance: n2 }
            exp_annotations:
              summary: A collector does not accept the audit records of n2
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#monitoring-has-gaps
      - alertname: KeymeshApprovalsWait
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: Requests for keys wait for approvers (2); see keymesh inbox
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#one-machine-gets-no-key
      - alertname: KeymeshDisksWait
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: Machines wait for the keys of disks (3); see keymesh inbox
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#one-machine-gets-no-key
      - alertname: KeymeshProposalsWait
        eval_time: 26h
        exp_alerts:
          - exp_labels: { severity: info }
            exp_annotations:
              summary: Proposals have waited for endorsements for a day (8); see keymesh pending
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-change-has-no-effect

  - name: problems of gateways
    interval: 1m
    input_series:
      - { series: 'up{job="keymesh",instance="n1"}', values: 1x200 }
      - { series: 'up{job="keymesh-gateway",instance="g1"}', values: 1x200 }
      - { series: 'up{job="keymesh-gateway",instance="g2"}', values: 0x200 }
      - { series: 'keymesh_gateway_health{job="keymesh-gateway",instance="g1",state="serving"}', values: 0x200 }
      - { series: 'keymesh_gateway_health{job="keymesh-gateway",instance="g1",state="unreachable"}', values: 1x200 }
      - { series: 'keymesh_gateway_clients_age_seconds{job="keymesh-gateway",instance="g1"}', values: 400+60x200 }
      - series: keymesh_gateway_requests_total{job="keymesh-gateway",instance="g1",protocol="kmip",outcome="ok"}
        values: 0+10x200
      - series: keymesh_gateway_requests_total{job="keymesh-gateway",instance="g1",protocol="kmip",outcome="unavailable"}
        values: 0+10x200
      - series: keymesh_gateway_writes_total{job="keymesh-gateway",instance="g1",protocol="kmip",outcome="ok"}
        values: 5x200
      - series: keymesh_gateway_writes_total{job="keymesh-gateway",instance="g1",protocol="kmip",outcome="unavailable"}
        values: 0+1x200
      - series: keymesh_gateway_client_hourly_ratio{job="keymesh-gateway",instance="g1",client="db",keyring="ring_00"}
        values: 0.5x200
      - series: keymesh_gateway_client_hourly_ratio{job="keymesh-gateway",instance="g3",client="db",keyring="ring_00"}
        values: 0.4x200
      - series: keymesh_gateway_client_throttled{job="keymesh-gateway",instance="g1",client="db",keyring="ring_00"}
        values: 1x200
      - { series: 'keymesh_gateway_unreachable_issuers{job="keymesh-gateway",instance="g1"}', values: 1x320 }
      - series: keymesh_gateway_client_end_seconds{job="keymesh-gateway",instance="g1",client="db",keyring="ring_00"}
        values: 96000x200
      - series: keymesh_gateway_certificate_end_seconds{job="keymesh-gateway",instance="g1",protocol="kmip",listener="0"}
        values: 96000x200
    alert_rule_test:
      - alertname: KeymeshGatewayDown
        eval_time: 160m
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh-gateway, instance: g2 }
            exp_annotations:
              summary: The gateway g2 does not answer; its clients need another one
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alertname: KeymeshGatewayNotServed
        eval_time: 160m
        exp_alerts:
          - exp_labels: { severity: critical, job: keymesh-gateway, instance: g1, state: serving }
            exp_annotations:
              summary: Custodians do not serve the gateway g1; its /healthz says why
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alertname: KeymeshGatewayClientsOld
        eval_time: 160m
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh-gateway, instance: g1 }
            exp_annotations:
              summary: The gateway g1 does not learn of new and revoked clients
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alertname: KeymeshGatewayRequestsFail
        eval_time: 160m
        exp_alerts:
          - exp_labels: { severity: warning, instance: g1 }
            exp_annotations:
              summary: More than 5 % of the requests to g1 fail; its log and the audit log say why
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alertname: KeymeshGatewayWritesFail
        eval_time: 160m
        exp_alerts:
          - exp_labels: { severity: warning, instance: g1 }
            exp_annotations:
              summary: Most writes through g1 fail; its log says why
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alertname: KeymeshGatewayClientNearLimit
        eval_time: 160m
        exp_alerts:
          - exp_labels: { severity: warning, client: db, keyring: ring_00 }
            exp_annotations:
              summary: The client db has used 80 % of its hourly limit; raise it with keymesh client add --hourly
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alertname: KeymeshGatewayClientThrottled
        eval_time: 160m
        exp_alerts:
          - exp_labels: { severity: critical, client: db, keyring: ring_00 }
            exp_annotations:
              summary: Nodes throttle the client db; check its hourly limit
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#a-gateway-fails
      - alertname: KeymeshGatewayIssuerUnreachable
        eval_time: 160m
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh-gateway, instance: g1 }
            exp_annotations:
              summary: g1 cannot fetch an issuer's keys, so logins fail within a day; its log says why
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshGatewayClientEnds
        eval_time: 160m
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh-gateway, instance: g1, client: db, keyring: ring_00 }
            exp_annotations:
              summary: The client db stops working in 1d 0h 0m 0s; renew its registration
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning
      - alertname: KeymeshGatewayCertificateEnds
        eval_time: 160m
        exp_alerts:
          - exp_labels: { severity: warning, job: keymesh-gateway, instance: g1, protocol: kmip, listener: "0" }
            exp_annotations:
              summary: The kmip certificate of g1 expires in 1d 0h 0m 0s
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#alerts-that-can-wait-until-morning

  - name: a worker's proxy fails
    interval: 1m
    input_series:
      - { series: 'up{job="keymesh-csi",instance="w1"}', values: 0x30 }
      - { series: 'keymesh_csi_driver_up{job="keymesh-csi",instance="w1"}', values: 0x30 }
      - { series: 'keymesh_csi_gateway_up{job="keymesh-csi",instance="w1",gateway="g1"}', values: 0x30 }
      - { series: 'keymesh_csi_gateway_up{job="keymesh-csi",instance="w2",gateway="g1"}', values: 0x30 }
      - { series: 'keymesh_csi_gateway_up{job="keymesh-csi",instance="w2",gateway="g2"}', values: 1x30 }
      - { series: 'keymesh_csi_calls_total{job="keymesh-csi",instance="w1",volume="encrypted",outcome="refused"}', values: 0+1x30 }
      - { series: 'keymesh_csi_calls_total{job="keymesh-csi",instance="w2",volume="encrypted",outcome="refused"}', values: 0 1x30 }
    alert_rule_test:
      - alertname: KeymeshCsiDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, job: keymesh-csi, instance: w1 }
            exp_annotations:
              summary: keymesh-csi on w1 does not answer, so no volume of its driver mounts there
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#kubernetes-volumes-fail
      - alertname: KeymeshCsiDriverUnreachable
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, job: keymesh-csi, instance: w1 }
            exp_annotations:
              summary: keymesh-csi on w1 cannot reach its driver
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#kubernetes-volumes-fail
      - alertname: KeymeshCsiNoGateway
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, instance: w1 }
            exp_annotations:
              summary: No gateway serves w1, so encrypted volumes do not open there
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#kubernetes-volumes-fail
      - alertname: KeymeshCsiVolumesFail
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: w1 }
            exp_annotations:
              summary: Calls about encrypted volumes keep failing on w1; the pods' events say why
              runbook_url: file:///usr/share/doc/keymesh/troubleshooting.md#kubernetes-volumes-fail
