# promtool test rules: how soon the urgent alerts fire, and which harmless events they ignore.
rule_files: [coffer.rules.yml, coffer-vault.rules.yml]
evaluation_interval: 1m
tests:
  - name: a gateway dies after ten minutes, while a laptop goes to sleep and another gateway restarts
    interval: 1m
    input_series:
      - {series: 'up{job="coffer",instance="dead"}', values: '1x9 0x200'}
      - {series: 'coffer_s3_state{job="coffer",instance="dead",state="working"}', values: '1x9 stale'}
      - {series: 'up{job="coffer",instance="laptop"}', values: '1x9 0x200'}
      - {series: 'up{job="coffer",instance="restarted"}', values: '1x9 0 1x200'}
      - {series: 'coffer_s3_state{job="coffer",instance="restarted",state="working"}', values: '1x9 stale 0 1x200'}
    promql_expr_test:
      - expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: &dead [{labels: '{alertname="CofferGatewayDown",instance="dead"}', value: 1}]
      - {expr: *firing, eval_time: 3h, exp_samples: *dead}
      - {expr: 'count_over_time(ALERTS{alertstate="firing",instance!="dead"}[3h])', eval_time: 3h, exp_samples: []}

  - name: a gateway stops working after ten minutes, and recovers after twenty
    interval: 1m
    input_series:
      - {series: 'coffer_s3_state{instance="a",state="working"}', values: '1x9 0x9 1x9'}
    promql_expr_test:
      - {expr: *firing, eval_time: 13m, exp_samples: [{labels: '{alertname="CofferGatewayNotWorking",instance="a"}', value: 1}]}
      - {expr: *firing, eval_time: 20m, exp_samples: []}

  - name: a certificate expires after an hour
    interval: 1m
    input_series:
      - {series: 'coffer_s3_certificate_expiry_timestamp_seconds{instance="a"}', values: '3600x70'}
      - {series: 'coffer_problems{instance="a",kind="certificate"}', values: '_x30 1x40'}
    promql_expr_test:
      - {expr: *firing, eval_time: 29m, exp_samples: []}
      - {expr: *firing, eval_time: 59m, exp_samples: [&renew {labels: '{alertname="CofferCertificateNeedsRenewal",instance="a"}', value: 1}]}
      - {expr: *firing, eval_time: 61m, exp_samples: [*renew, {labels: '{alertname="CofferCertificateExpired",instance="a"}', value: 1}]}

  - name: two servers count one lockout after ten minutes, and restart later
    interval: 1m
    input_series:
      - {series: 'coffer_vault_lockouts_total{job="coffer-vault",instance="a"}', values: '0x9 1x9 0x200'}
      - {series: 'coffer_vault_lockouts_total{job="coffer-vault",instance="b"}', values: '0x9 1x9 0x200'}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - {expr: *firing, eval_time: 10m, exp_samples: &locked [{labels: '{alertname="VaultAccountLocked"}', value: 1}]}
      - {expr: *firing, eval_time: 3h, exp_samples: *locked}
