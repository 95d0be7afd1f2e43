# Three nodes on one machine, to try the image: docker compose -f packaging/container/compose.yaml up --build
# Real clusters have their nodes on different machines; the environment is the same there.
# Once, beside this file: openssl rand -hex 32 > secret; echo 'the superuser password' > password;
#   echo '*:*:*:postgres:the superuser password' > passfile; chmod 600 secret password passfile; chown 999 secret password passfile
# (999 is the image's user postgres; files that others can read are refused).
x-node: &node
  build:
    context: ../..
    dockerfile: packaging/container/Dockerfile
  image: pg_replica
  restart: unless-stopped
  # pg_hba.conf lists the nodes' names, which must match the reverse lookup in Docker's DNS.
  extra_hosts: ["a:172.30.74.11", "b:172.30.74.12", "c:172.30.74.13"]
  # Docker kills the server after this time, even during its shutdown checkpoint.
  stop_grace_period: 1h
  healthcheck:
    test:
      [
        "CMD",
        "node",
        "-e",
        "fetch('http://127.0.0.1:8008/liveness').then((r) => process.exit(r.ok ? 0 : 1), () => process.exit(1))",
      ]
    interval: 5s
    start_period: 60s

x-environment: &environment
  PGDATA: /var/lib/postgresql/data/node
  PG_REPLICA_PEERS: a=a:7400,b=b:7400,c=c:7400
  PG_REPLICA_SECRET_FILE: /run/pg_replica/secret
  PG_REPLICA_PASSFILE: /run/pg_replica/passfile
  PG_REPLICA_PWFILE: /run/pg_replica/password

services:
  a:
    <<: *node
    hostname: a
    networks: { default: { ipv4_address: 172.30.74.11 } }
    environment:
      <<: *environment
      PG_REPLICA_NODE_ID: a
    ports: ["127.0.0.1:5432:5432", "127.0.0.1:8008:8008"]
    volumes:
      - a:/var/lib/postgresql/data
      - ./secret:/run/pg_replica/secret:ro
      - ./passfile:/run/pg_replica/passfile:ro
      - ./password:/run/pg_replica/password:ro
  b:
    <<: *node
    hostname: b
    networks: { default: { ipv4_address: 172.30.74.12 } }
    environment:
      <<: *environment
      PG_REPLICA_NODE_ID: b
      PG_REPLICA_JOIN: a:7400
    ports: ["127.0.0.1:5433:5432", "127.0.0.1:8009:8008"]
    volumes:
      - b:/var/lib/postgresql/data
      - ./secret:/run/pg_replica/secret:ro
      - ./passfile:/run/pg_replica/passfile:ro
  c:
    <<: *node
    hostname: c
    networks: { default: { ipv4_address: 172.30.74.13 } }
    environment:
      <<: *environment
      PG_REPLICA_NODE_ID: c
      PG_REPLICA_JOIN: a:7400
    ports: ["127.0.0.1:5434:5432", "127.0.0.1:8010:8008"]
    volumes:
      - c:/var/lib/postgresql/data
      - ./secret:/run/pg_replica/secret:ro
      - ./passfile:/run/pg_replica/passfile:ro

volumes:
  a:
  b:
  c:

networks:
  default:
    ipam: { config: [{ subnet: 172.30.74.0/24 }] }
