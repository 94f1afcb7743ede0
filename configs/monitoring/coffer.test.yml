# promtool test rules: each alert fires when it should, and is silent when all is well.
rule_files: [coffer.rules.yml, coffer-vault.rules.yml]
evaluation_interval: 30m
tests:
  - name: all is well
    interval: 5m
    input_series:
      - {series: 'coffer_problems{kind="late"}', values: '0x1200'}
      - {series: 'coffer_backup_failures{target="usb"}', values: '0x1200'}
      - {series: coffer_verdict, values: '1x1200'}
      - {series: coffer_paused, values: '0x1200'}
      - {series: coffer_watch_limit_reached, values: '0x1200'}
      - {series: 'coffer_problems{kind="settings"}', values: '0x1200'}
      - {series: coffer_s3_corrupt_objects_total, values: '0x1200'}
      - {series: coffer_vault_has_leader, values: '1x1200'}
      - {series: 'coffer_vault_member{instance="a"}', values: '1x1200'}
      - {series: 'coffer_vault_member{instance="b"}', values: '1x1200'}
      - {series: 'coffer_vault_passwords_without_spare{instance="a"}', values: '0x1200'}
      - {series: 'coffer_vault_passwords_stranded{instance="a"}', values: '0x1200'}
      - {series: 'coffer_vault_accounts', values: '50x1200'}
      - {series: 'coffer_vault_max_accounts', values: '100x1200'}
      - {series: 'coffer_vault_log_bytes', values: '1000x1200'}
      - {series: 'coffer_vault_member{instance="former"}', values: '0x1200'}
      - {series: 'coffer_vault_has_leader{instance="former"}', values: '0x1200'}
      - {series: 'coffer_vault_passwords_stranded{instance="former"}', values: '7x1200'}
      - {series: 'coffer_vault_requests_total{job="coffer-vault",path="/v1/guess",result="ok"}', values: '0+1x1200'}
      - {series: coffer_vault_lockouts_total, values: '1x1200'}
      - {series: coffer_vault_ready, values: '1x1200'}
      - {series: coffer_vault_reachable, values: '1x1200'}
      - {series: 'coffer_s3_state{job="coffer",state="working"}', values: '1x1200'}
      - {series: 'coffer_s3_state{job="coffer",state="failing"}', values: '0x1200'}
      - {series: coffer_s3_certificate_expiry_timestamp_seconds, values: '9000000x1200'}
      - {series: 'up{job="coffer"}', values: '1x1200'}
      - {series: 'up{job="coffer-vault"}', values: '1x1200'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS[90h])', eval_time: 90h, exp_samples: []}
  - name: everything goes wrong
    interval: 5m
    input_series:
      - {series: 'coffer_problems{kind="late"}', values: '1x1200'}
      - {series: 'coffer_backup_failures{target="usb"}', values: '5x1200'}
      - {series: coffer_verdict, values: '2x1200'}
      - {series: coffer_paused, values: '1x1200'}
      - {series: coffer_watch_limit_reached, values: '1x1200'}
      - {series: 'coffer_problems{kind="settings"}', values: '1x1200'}
      - {series: coffer_s3_corrupt_objects_total, values: '0+1x1200'}
      - {series: coffer_vault_has_leader, values: '0x1200'}
      - {series: 'coffer_vault_member{instance="a"}', values: '1x1200'}
      - {series: 'coffer_vault_member{instance="b"}', values: '1x1200'}
      - {series: 'coffer_vault_passwords_without_spare{instance="a"}', values: '3x1200'}
      - {series: 'coffer_vault_passwords_stranded{instance="a"}', values: '3x1200'}
      - {series: 'coffer_vault_accounts', values: '90x1200'}
      - {series: 'coffer_vault_max_accounts', values: '100x1200'}
      - {series: 'coffer_vault_log_bytes', values: '120000000x1200'}
      - {series: 'coffer_vault_requests_total{job="coffer-vault",path="/v1/guess",result="ok"}', values: '0+100x1200'}
      - {series: coffer_vault_lockouts_total, values: '0+1x1200'}
      - {series: coffer_vault_ready, values: '0x1200'}
      - {series: coffer_vault_reachable, values: '0x1200'}
      - {series: 'coffer_s3_state{job="coffer",state="working"}', values: '0x1200'}
      - {series: 'coffer_problems{kind="certificate"}', values: '1x1200'}
      - {series: coffer_s3_certificate_expiry_timestamp_seconds, values: '100x1200'}
      - {series: 'up{job="coffer"}', values: '0x1200'}
      - {series: 'up{job="coffer-vault"}', values: '0x1200'}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) by (severity)
        eval_time: 90h
        exp_samples:
          - {labels: '{severity="critical"}', value: 10}
          - {labels: '{severity="warning"}', value: 12}
