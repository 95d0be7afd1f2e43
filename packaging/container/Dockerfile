# docker build -f packaging/container/Dockerfile -t pg_replica .      (from the top of the repository)
FROM node:24-bookworm AS node

FROM postgres:15-bookworm AS build
COPY --from=node /usr/local /usr/local
RUN apt-get update && apt-get install -y --no-install-recommends \
    gcc make postgresql-server-dev-15 libkrb5-dev libssl-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN npm ci && make PG_CONFIG=/usr/lib/postgresql/15/bin/pg_config && \
    make install DESTDIR=/out PG_CONFIG=/usr/lib/postgresql/15/bin/pg_config

FROM postgres:15-bookworm
RUN apt-get update && apt-get install -y --no-install-recommends tini && rm -rf /var/lib/apt/lists/*
COPY --from=node /usr/local/bin/node /usr/local/bin/node
COPY --from=build /out/ /
COPY packaging/container/entrypoint.sh /usr/local/bin/pg_replica-entrypoint
USER postgres
EXPOSE 5432 7400 8008
# Requests a fast shutdown. Use "docker run --stop-timeout 3600": by default Docker kills the server after 10 s.
STOPSIGNAL SIGTERM
ENTRYPOINT ["tini", "--", "/usr/local/bin/pg_replica-entrypoint"]
