# Three nodes, and an application with its proxy, on one machine, to try the image. Real clusters have their nodes on different machines.
#   export POSTGRES_PASSWORD=... PG_REPLICA_JOIN_SECRET=$(openssl rand -hex 32)
#   docker compose -f packaging/container/compose.yaml up --build
# Keep both values, for example in a file named .env beside this one.
x-common: &common
  build:
    context: ../..
    dockerfile: packaging/container/Dockerfile
    args:
      BASE: ${POSTGRES_IMAGE:-postgres:15-bookworm}
      UPGRADE_FROM: ${UPGRADE_FROM:-}
  restart: unless-stopped

x-cluster: &cluster
  PG_REPLICA_JOIN_SECRET: ${PG_REPLICA_JOIN_SECRET:?}
  PG_REPLICA_PEERS: a,b,c

x-node: &node
  <<: *common
  # Docker kills the server after this time, even during its shutdown checkpoint.
  stop_grace_period: 1h
  # The memory settings follow this limit. Without one, each node would count on the whole machine.
  mem_limit: 1g
  shm_size: 256m
  environment:
    <<: *cluster
    POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?}
    PG_REPLICA_RESTORE: ${PG_REPLICA_RESTORE:-}

# The volumes are in the long form, because Compose reads "a:/path" as a path on a Windows drive.
services:
  a:
    <<: *node
    hostname: a
    ports: ["127.0.0.1:5432:5432", "127.0.0.1:8008:8008"]
    volumes: [{ type: volume, source: a, target: /var/lib/postgresql/data }, "backups:/var/lib/pgbackrest"]
  b:
    <<: *node
    hostname: b
    ports: ["127.0.0.1:5433:5432", "127.0.0.1:8009:8008"]
    volumes: [{ type: volume, source: b, target: /var/lib/postgresql/data }, "backups:/var/lib/pgbackrest"]
  c:
    <<: *node
    hostname: c
    ports: ["127.0.0.1:5434:5432", "127.0.0.1:8010:8008"]
    volumes: [{ type: volume, source: c, target: /var/lib/postgresql/data }, "backups:/var/lib/pgbackrest"]
  # Replace this psql with your application. To try it: docker compose run --rm app
  app:
    <<: *common
    profiles: [app]
    restart: "no"
    network_mode: service:app-network
    depends_on: { app-proxy: { condition: service_healthy } }
    environment:
      DATABASE_URL: postgresql://postgres@127.0.0.1:5000/postgres?sslmode=verify-full&sslrootcert=/var/lib/pg_replica-proxy.public/ca.crt
      PGPASSWORD: ${POSTGRES_PASSWORD:?}
    volumes: ["app-ca:/var/lib/pg_replica-proxy.public:ro"]
    entrypoint: [sh, -c, 'exec psql "$$DATABASE_URL" "$$@"', psql]
    command: [--no-psqlrc]
    healthcheck: { disable: true }
  # It listens on the application's 127.0.0.1. Where the nodes run elsewhere, give it only PG_REPLICA_PROXY_TOKEN.
  app-proxy:
    <<: *common
    network_mode: service:app-network
    command: [proxy]
    environment: *cluster
    # The proxy keeps the certificates here with which the application verifies the servers.
    volumes: ["app-ca:/var/run/postgresql/pooler.public"]
  # A container that restarts gets a new network, so the application and its proxy share that of a third. Publish ports here.
  app-network:
    <<: *common
    command: [sleep, infinity]
    healthcheck: { disable: true }
  # For clients outside the containers. If this proxy's machine is lost, its connected clients hang without an error.
  # Port 5000 leads to the primary, and 5001 to the standbys, or else the primary.
  # Port 6432 is a transaction pool: no SET, LISTEN, advisory locks, temporary tables or, on Debian 12, prepared statements.
  # For those, and for migrations, pg_dump and pg_restore, use port 5000.
  pooler:
    <<: *common
    hostname: pooler
    command: [proxy, "--bind=*"]
    environment: *cluster
    ports: ["127.0.0.1:${PRIMARY_PORT:-5000}:5000", "127.0.0.1:${READ_PORT:-5001}:5001", "127.0.0.1:6432:6432"]

volumes:
  a:
  b:
  c:
  backups:
  app-ca:
