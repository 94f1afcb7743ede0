# Prometheus alerts for computers that back up. List this file in rule_files. cofferd serves the metrics at the address
# set under [metrics] in coffer.toml. In each alert, "action" says what to do first.
groups:
  - name: coffer
    rules:
      - alert: CofferNeedsAttention
        expr: coffer_verdict == 2
        labels: {severity: critical}
        annotations:
          summary: "the backups of {{ $labels.instance }} need attention"
          action: "coffer status"
      - alert: CofferBackupLate
        expr: coffer_problems{kind=~"late|failing"} > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "a target of {{ $labels.instance }} is not receiving backups"
          action: "coffer status"
      - alert: CofferBackupFailing
        expr: coffer_backup_failures >= 3
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} backups of a folder to {{ $labels.target }} on {{ $labels.instance }} failed in a row"
          action: "coffer status --full"
      - alert: CofferPaused
        expr: coffer_paused == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "backups of {{ $labels.instance }} have been paused for a day"
          action: "coffer pause off"
      - alert: CofferStorageDamaged
        expr: increase(coffer_s3_corrupt_objects_total[1h]) > 0 or increase(coffer_backup_check_problems_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "backups of {{ $labels.instance }} are damaged"
          action: "coffer check; docs/how-to/check-and-repair.md"
      - alert: CofferWatchLimit
        expr: coffer_watch_limit_reached == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "not all directories of {{ $labels.instance }} are watched: changes wait for the next scan"
          action: "sysctl fs.inotify.max_user_watches"
      - alert: CofferConfigRefused
        expr: coffer_problems{kind="settings"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the new configuration of {{ $labels.instance }} was rejected: the old one is still in use"
          action: "coffer config test"
      # A laptop may sleep, but the clients of an S3 gateway cannot wait. An instance counts as a gateway if it has been one in
      # the last week.
      - alert: CofferGatewayDown
        expr: up{job="coffer"} == 0 and on (job, instance) last_over_time(coffer_s3_state{state="working"}[1w])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "the S3 gateway {{ $labels.instance }} does not respond"
          action: "systemctl status coffer; journalctl -u coffer"
      - alert: CofferGatewayNotWorking
        expr: coffer_s3_state{state="working"} == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "the S3 gateway {{ $labels.instance }} is running, but its clients get errors"
          action: "coffer status"
      # The service decides when to warn, because that depends on the certificate's lifetime.
      - alert: CofferCertificateNeedsRenewal
        expr: coffer_problems{kind="certificate"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the certificate of the S3 gateway {{ $labels.instance }} expires soon, or is unusable"
          action: "coffer status"
      - alert: CofferCertificateExpired
        expr: coffer_s3_certificate_expiry_timestamp_seconds < time()
        labels: {severity: critical}
        annotations:
          summary: "the certificate of the S3 gateway {{ $labels.instance }} has expired"
          action: "renew the file that tls_cert names; the service loads it by itself"
      - alert: CofferDown
        expr: up{job="coffer"} == 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "cofferd on {{ $labels.instance }} has not responded for a day"
          action: "systemctl status coffer, with --user unless root runs it"
