# Prometheus alerts for the servers of a vault. List this file in rule_files. A server only has metrics if it was
# created with "coffer-vault up --metrics HOST:PORT". docs/reference/metrics.md has a runbook entry for each alert.
groups:
  - name: coffer-vault
    rules:
      - alert: VaultManyGuesses
        expr: sum(increase(coffer_vault_requests_total{path="/v1/guess",result="ok"}[1h])) by (job) > 300
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanize }} guesses were answered in an hour"
          action: "tell the owners to look at coffer status or at their app, which shows guesses that they did not make"
      # The servers of an app see forgotten passwords every day, so raise the threshold there.
      - alert: VaultAccountLocked
        expr: max by (job) (increase(coffer_vault_lockouts_total[1d])) > 0
        labels: {severity: warning}
        annotations:
          summary: "an account has used up its ten guesses in the last day"
          action: "journalctl -u coffer-vault --grep 'account locked'; its owner should run coffer friends"
      - alert: VaultNotReady
        expr: coffer_vault_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses guesses and new passwords, because its disk is full"
          action: "free space in the file system of /var/lib/coffer-vault"
      # A server behind a closed port can remain the leader, so no other alert notices this.
      - alert: VaultServerUnreachable
        expr: coffer_vault_reachable == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the other servers cannot connect to {{ $labels.instance }}"
          action: "check its firewall and its address; coffer-vault cluster status or coffer friends on your own computer"
      - alert: VaultNoLeader
        expr: coffer_vault_has_leader == 0 unless coffer_vault_member == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not connected to the other servers"
          action: "run coffer-vault status there, and coffer-vault cluster status or coffer friends on your own computer"
      - alert: VaultServerDown
        expr: up{job="coffer-vault"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is offline"
          action: "journalctl -u coffer-vault; repair the server if you can, because a replacement has no share of existing passwords"
      # Servers know different records, and a former server no longer hears of renewals, so these take the highest
      # count among the members.
      - alert: VaultPasswordsWithoutSpare
        expr: >
          max by (job) (coffer_vault_passwords_without_spare and coffer_vault_member == 1) > 0
          and count by (job) (coffer_vault_member == 1) > 1
        for: 2d
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} passwords would not survive the loss of another server"
          action: "replace no other server, and keep the former ones, until the owners' devices have been online"
      - alert: VaultPasswordsStranded
        expr: max by (job) (coffer_vault_passwords_stranded and coffer_vault_member == 1) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} passwords have too few servers to work"
          action: "put the former server back with coffer-vault cluster replace, unless these passwords were given up"
      - alert: VaultAlmostFull
        expr: coffer_vault_accounts / (coffer_vault_max_accounts > 0) > 0.8
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of --max-accounts"
          action: "raise --max-accounts, or send new users to another cluster"
      - alert: VaultLogAlmostFull
        expr: coffer_vault_log_bytes > 96 * 1024 * 1024
        labels: {severity: warning}
        annotations:
          summary: "today's Raft log on {{ $labels.instance }} is at least three quarters full"
          action: "look for abusive accounts; once the log is full, each guess takes a few seconds longer until midnight UTC"
