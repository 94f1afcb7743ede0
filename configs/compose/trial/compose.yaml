# The whole system on one host, for a trial. docs/how-to/containers.md builds the images and walks through a recovery.
#
# Do not trust it with real data. The backups are on the same disk as the files, the access keys below are public, and
# three vault servers on one host protect nothing, because whoever has that host can guess passwords without limit.
services:
  coffer:
    image: coffer
    restart: always
    depends_on: [storage]
    environment:
      COFFER_FOLDERS: /files
      COFFER_BUCKET: photos
      COFFER_SECRET_KEY: trial-secret
      COFFER_TARGETS: http://storage:9000/backups
      AWS_ACCESS_KEY_ID: storage
      AWS_SECRET_ACCESS_KEY: trial-storage-secret
      COFFER_PAPER_KEY_FILE: /run/secrets/paper_key
      COFFER_METRICS: 0.0.0.0:9422
    # The image's own health check, but more often. It sends the S3 gateway's readiness probe.
    healthcheck: {test: [CMD, coffer, container, probe], interval: 10s}
    secrets: [paper_key]
    volumes:
      - state:/coffer
      - {type: bind, source: ./files, target: /files}
    ports: ["127.0.0.1:9421:9421", "127.0.0.1:9422:9422"]

  # The target, which sees only encrypted data.
  storage:
    image: coffer-trial-minio
    restart: always
    command: /minio server --quiet /data
    # Docker creates this folder, which MinIO then serves as a bucket.
    working_dir: /data/backups
    environment:
      MINIO_ROOT_USER: storage
      MINIO_ROOT_PASSWORD: trial-storage-secret
      MINIO_BROWSER: "off"
      MINIO_UPDATE: "off"
    volumes: ["storage:/data"]

  vault-1:
    image: coffer-vault
    restart: always
    command: coffer-vault up --foreground --address vault-1
    healthcheck: &vault-probe {test: [CMD, coffer-vault, probe], interval: 10s}
    volumes: ["vault-1:/vault"]
  vault-2:
    image: coffer-vault
    restart: always
    command: coffer-vault up --foreground --address vault-2
    healthcheck: *vault-probe
    volumes: ["vault-2:/vault"]
  vault-3:
    image: coffer-vault
    restart: always
    command: coffer-vault up --foreground --address vault-3
    healthcheck: *vault-probe
    volumes: ["vault-3:/vault"]

  # The administrator's computer, which has the operator keys. Only "docker compose run" starts it.
  cluster:
    image: coffer-vault
    profiles: [admin]
    entrypoint: coffer-vault cluster
    volumes: ["operator:/vault"]

secrets:
  paper_key:
    file: paper.key

volumes:
  state:
  storage:
  vault-1:
  vault-2:
  vault-3:
  operator:
