# One real vault server, for a NAS or a Raspberry Pi. See docs/how-to/containers.md.
services:
  vault:
    image: coffer-vault
    restart: always
    command: coffer-vault up --foreground --address ${VAULT_ADDRESS:?the name or IP address of this host}
    # The image's health check runs "coffer-vault probe", whose result "docker compose ps" shows.
    ports: ["8470:8470"]
    # The volume holds the keys. Never back it up, snapshot it or copy it.
    volumes: ["keys:/vault"]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # Equal limits keep the keys out of swap.
    mem_limit: 1g
    memswap_limit: 1g
    # "coffer-vault export" prints the keys, so logs must stay on this host and be deleted with their container.
    logging: {driver: local}

volumes:
  keys:
