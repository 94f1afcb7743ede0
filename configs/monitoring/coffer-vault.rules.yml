# Prometheus alerts for the servers of a vault. Name this file in rule_files. A server only has metrics if it was
# created with "coffer-vault up --metrics HOST:PORT".
groups:
  - name: coffer-vault
    rules:
      - alert: VaultManyGuesses
        expr: sum(increase(coffer_vault_requests_total{path="/v1/guess",result="ok"}[1h])) by (job) > 300
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanize }} guesses were answered in an hour"
          action: "tell the owners to look at coffer status, which shows guesses that they did not make"
      - alert: VaultNoLeader
        expr: coffer_vault_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not connected to the other servers"
          action: "run coffer-vault status there, and coffer friends on your own computer"
      - alert: VaultServerDown
        expr: up{job="coffer-vault"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: "journalctl -u coffer-vault; to replace the server: coffer-vault up on a new one, then coffer friends join"
