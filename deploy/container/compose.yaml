# All of Keystead on one host: one container for each service, and the keys in PostgreSQL. In a checkout:
#     docker compose --file deploy/container/compose.yaml up --detach
# docs/how-to/containers.md says how to use it. User and group IDs come from src/keystead/host/config/service_table.py.
name: keystead

x-program: &program
  image: keystead
  pull_policy: never # init builds the image for all services
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    memlock: -1 # secrets stay out of swap
    core: 0

x-role: &role
  <<: *program
  restart: unless-stopped
  depends_on:
    init:
      condition: service_completed_successfully

# The host's directory in which the backup target and the audit archive are mounted, also after a container has started.
x-mounts: &mounts
  type: bind
  source: ${KEYSTEAD_MOUNTS:-/mnt}
  target: ${KEYSTEAD_MOUNTS:-/mnt}
  bind:
    create_host_path: true
    propagation: ${KEYSTEAD_MOUNT_PROPAGATION:-rslave}

x-health: &health
  interval: 10s # start_interval would save some checks, but needs Docker 25
  timeout: 10s
  start_period: 60s

services:
  # Creates the domain on the first start, or installs restored data. The script "keystead" runs commands in it.
  init:
    <<: *program
    build:
      context: ../..
      dockerfile: deploy/container/Containerfile
    networks: ["commands${KEYSTEAD_BUCKET_NETWORK:+-with-bucket}"]
    user: "0:0"
    # SETGID and SETUID let commands such as confirm-clock write a service's files as that service's user.
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, FSETID, SETGID, SETUID]
    tmpfs: [/scratch] # not /tmp, where a file that an operator asks for would vanish with the container
    command: [init]
    logging:
      driver: ${KEYSTEAD_INIT_LOG_DRIVER:-} # the script sets "none", because commands print secrets; empty is Docker's default
    environment:
      TMPDIR: /scratch
      KEYSTEAD_REGION: ${KEYSTEAD_REGION:-}
      KEYSTEAD_PUBLIC_NAME: ${KEYSTEAD_PUBLIC_NAME:-}
      KEYSTEAD_ISSUER_HOST: ${KEYSTEAD_ISSUER_HOST:-}
      KEYSTEAD_STRICT: ${KEYSTEAD_STRICT:-}
      # Backups record the following, and a restore adds them to .env.
      KEYSTEAD_MOUNTS: ${KEYSTEAD_MOUNTS:-}
      KEYSTEAD_BUCKET_NETWORK: ${KEYSTEAD_BUCKET_NETWORK:-}
      KEYSTEAD_LISTEN_ADDRESS: ${KEYSTEAD_LISTEN_ADDRESS:-}
      KEYSTEAD_PORT: ${KEYSTEAD_PORT:-}
      KEYSTEAD_IDENTITY_PORT: ${KEYSTEAD_IDENTITY_PORT:-}
      KEYSTEAD_KMIP_PORT: ${KEYSTEAD_KMIP_PORT:-}
      KEYSTEAD_METRICS_PORT: ${KEYSTEAD_METRICS_PORT:-}
      COMPOSE_FILE: ${COMPOSE_FILE:-}
      COMPOSE_PROFILES: ${COMPOSE_PROFILES:-}
    depends_on:
      database:
        condition: service_healthy
    volumes:
      - operator:/operator
      - configuration:/etc/keystead
      - sockets:/run/keystead
      - database-socket:/run/postgresql
      - installation:/var/lib/keystead
      - module-1:/var/lib/keystead/module-1
      - module-2:/var/lib/keystead/module-2
      - coordinator:/var/lib/keystead/coordinator
      - authentication:/var/lib/keystead/authentication
      - cryptography:/var/lib/keystead/cryptography
      - identity:/var/lib/keystead/identity
      - events:/var/lib/keystead/events
      - kmip:/var/lib/keystead/kmip
      - audit:/var/lib/keystead/audit
      - backup-writer:/var/lib/keystead/backup-writer
      - domain:/var/lib/keystead/domain
      - *mounts

  module-1:
    <<: *role
    network_mode: none
    user: "7601:7611"
    command: [serve, module, --config, /etc/keystead/module-1.toml]
    healthcheck:
      <<: *health
      test: [CMD, keystead, health, --config, /etc/keystead/module-1.toml]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead
      - module-1:/var/lib/keystead/module-1
      # Before Docker 23, "docker system prune --volumes" deletes every volume that no running container mounts.
      # Only root can enter /held, so the module cannot read these.
      - operator:/held/operator:ro
      - identity:/held/identity:ro
      - events:/held/events:ro

  module-2:
    <<: *role
    network_mode: none
    user: "7601:7611"
    command: [serve, module, --config, /etc/keystead/module-2.toml]
    healthcheck:
      <<: *health
      test: [CMD, keystead, health, --config, /etc/keystead/module-2.toml]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead
      - module-2:/var/lib/keystead/module-2
      - operator:/held/operator:ro
      - identity:/held/identity:ro
      - events:/held/events:ro

  coordinator:
    <<: *role
    network_mode: ${KEYSTEAD_BUCKET_NETWORK:-none}
    user: "7602:7612"
    group_add: ["7611", "7619"]
    command: [serve, coordinator, --config, /etc/keystead/coordinator.toml]
    healthcheck:
      <<: *health
      test: [CMD, keystead, health, --config, /etc/keystead/coordinator.toml]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead
      - database-socket:/run/postgresql
      - installation:/var/lib/keystead:ro # its empty mount points say which services have something to back up
      - coordinator:/var/lib/keystead/coordinator
      - domain:/var/lib/keystead/domain
      - *mounts

  # The backup writer. It encrypts the secrets of all services whenever the coordinator asks for a full backup.
  backup:
    <<: *role
    network_mode: none
    user: "0:0"
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    entrypoint: [python, -m, keystead.bootstrap.containers, backup]
    volumes:
      - configuration:/etc/keystead:ro
      - installation:/var/lib/keystead:ro
      - module-1:/var/lib/keystead/module-1:ro
      - module-2:/var/lib/keystead/module-2:ro
      - authentication:/var/lib/keystead/authentication:ro
      - cryptography:/var/lib/keystead/cryptography:ro
      - identity:/var/lib/keystead/identity:ro
      - kmip:/var/lib/keystead/kmip:ro
      - audit:/var/lib/keystead/audit:ro
      - domain:/var/lib/keystead/domain:ro
      - coordinator:/var/lib/keystead/coordinator
      - backup-writer:/var/lib/keystead/backup-writer

  # The archiver of audit trails. It waits until "keystead host add-service audit" has given it an archive.
  audit:
    <<: *role
    network_mode: ${KEYSTEAD_BUCKET_NETWORK:-none}
    user: "7608:7608"
    group_add: ["7620"]
    entrypoint: [python, -m, keystead.bootstrap.containers, audit]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead
      - audit:/var/lib/keystead/audit
      - *mounts

  authentication:
    <<: *role
    network_mode: none
    user: "7603:7613"
    group_add: ["7611", "7627"]
    command: [serve, authentication, --config, /etc/keystead/authentication.toml]
    healthcheck:
      <<: *health
      test: [CMD, keystead, health, --config, /etc/keystead/authentication.toml]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead
      - database-socket:/run/postgresql
      - installation:/var/lib/keystead:ro # tells operators' commands which database to use
      - authentication:/var/lib/keystead/authentication
      - domain:/var/lib/keystead/domain:ro

  # The front end.
  cryptography:
    <<: *role
    networks:
      clients:
        aliases: [keystead]
      commands:
      commands-with-bucket:
    ports: ["${KEYSTEAD_LISTEN_ADDRESS:-127.0.0.1}:${KEYSTEAD_PORT:-7600}:7600"]
    environment:
      KEYSTEAD_PORT_MAPPING: "${KEYSTEAD_PORT:-7600}:7600" # for the URL in profiles
    user: "7604:7604"
    group_add: ["7611", "7613", "7625"]
    command: [serve, cryptography, --config, /etc/keystead/cryptography.toml]
    healthcheck:
      <<: *health
      test: [CMD, keystead, health, --config, /etc/keystead/cryptography.toml]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead
      - database-socket:/run/postgresql
      - cryptography:/var/lib/keystead/cryptography
      - domain:/var/lib/keystead/domain:ro

  # Only with docker compose --profile identity. The endpoint of AWS STS and AWS IAM.
  identity:
    <<: *role
    profiles: [identity]
    networks:
      clients:
        aliases: [keystead-identity]
    ports: ["${KEYSTEAD_LISTEN_ADDRESS:-127.0.0.1}:${KEYSTEAD_IDENTITY_PORT:-7690}:7690"]
    environment:
      KEYSTEAD_PORT_MAPPING: "${KEYSTEAD_IDENTITY_PORT:-7690}:7690"
      KEYSTEAD_FRONT_END_PORT: ${KEYSTEAD_PORT:-7600} # it refuses requests that were signed for this port
    user: "7623:7623"
    group_add: ["7613"]
    command: [serve, identity, --config, /etc/keystead/identity.toml]
    healthcheck:
      <<: *health
      test: [CMD, keystead, health, --config, /etc/keystead/identity.toml]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead
      - identity:/var/lib/keystead/identity
      - domain:/var/lib/keystead/domain:ro

  # Only with docker compose --profile fetcher. Fetches the keys of identity providers from KEYSTEAD_ISSUER_HOST.
  fetcher:
    <<: *role
    profiles: [fetcher]
    networks: [clients]
    user: "7626:7627"
    command: [serve, fetcher, --config, /etc/keystead/fetcher.toml]
    healthcheck:
      <<: *health
      test: [CMD, keystead, health, --config, /etc/keystead/fetcher.toml]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead

  # Only with docker compose --profile events. Lets accounts look up who used their keys.
  events:
    <<: *role
    profiles: [events]
    network_mode: none
    user: "7624:7625"
    group_add: ["7620"]
    command: [serve, events, --config, /etc/keystead/events.toml]
    healthcheck:
      <<: *health
      test: [CMD, keystead, health, --config, /etc/keystead/events.toml]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead
      - events:/var/lib/keystead/events
      - domain:/var/lib/keystead/domain:ro

  # Only with docker compose --profile metrics. Prometheus reads the metrics of all services here.
  metrics:
    <<: *role
    profiles: [metrics]
    networks: [clients]
    ports: ["127.0.0.1:${KEYSTEAD_METRICS_PORT:-9464}:9464"]
    environment:
      KEYSTEAD_PROFILE_SERVICES: events fetcher identity # these are reported only if they were started
    user: "7609:7609"
    group_add: ["7604", "7608", "7611", "7612", "7613", "7623", "7625", "7627", "7628"]
    command: [serve, metrics, --config, /etc/keystead/metrics.toml]
    healthcheck:
      <<: *health
      test: [CMD, keystead, health, --config, /etc/keystead/metrics.toml]
    volumes:
      - configuration:/etc/keystead:ro
      - sockets:/run/keystead

  # The database has no network and no passwords: only containers that mount its socket can connect.
  database:
    image: postgres:17
    network_mode: none
    restart: unless-stopped
    command: [postgres, -c, listen_addresses=, -c, hba_file=/etc/postgresql/pg_hba.conf]
    environment:
      POSTGRES_HOST_AUTH_METHOD: trust # applies only to a file that hba_file replaces
    healthcheck:
      <<: *health
      # While the image creates the database, a temporary server runs, which is not process 1.
      test: head -n 1 "$$PGDATA/postmaster.pid" | grep -qx 1 && psql --username=keystead --command='SELECT 1'
    volumes:
      - database:/var/lib/postgresql/data
      - database-socket:/var/run/postgresql
      - ./postgresql/pg_hba.conf:/etc/postgresql/pg_hba.conf:ro
      - ./postgresql/database.sql:/docker-entrypoint-initdb.d/database.sql:ro

networks:
  clients:
  commands: # lets operator commands look up keys at the front end, and leads to no other computer
    internal: true
  commands-with-bucket:

volumes:
  operator:
  configuration:
  sockets:
  installation:
  module-1:
  module-2:
  coordinator:
  authentication:
  cryptography:
  identity:
  events:
  kmip:
  audit:
  backup-writer:
  domain:
  database:
  database-socket:
