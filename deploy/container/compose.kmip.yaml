# Adds the KMIP service to compose.yaml. docs/how-to/kmip.md says how, also for an existing installation.
# This is not a profile, because the domain must list the service, and other installations should not have its key.
services:
  init:
    environment:
      KEYSTEAD_KMIP: "true" # the same as --kmip

  kmip:
    image: keystead
    pull_policy: never
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    ulimits:
      memlock: -1
      core: 0
    depends_on:
      init:
        condition: service_completed_successfully
    networks:
      clients:
        aliases: [keystead-kmip]
    ports: ["${KEYSTEAD_LISTEN_ADDRESS:-127.0.0.1}:${KEYSTEAD_KMIP_PORT:-5696}:5696"]
    user: "7628:7628"
    group_add: ["7611", "7613"]
    command: [serve, kmip, --config, /etc/keystead/kmip.toml]
    healthcheck:
      interval: 10s
      timeout: 10s
      start_period: 60s
      test: [CMD, keystead, health, --config, /etc/keystead/kmip.toml]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead
      - database-socket:/run/postgresql
      - kmip:/var/lib/keystead/kmip
      - domain:/var/lib/keystead/domain:ro
