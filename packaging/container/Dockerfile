# docker build -f packaging/container/Dockerfile -t pg_replica .      (from the top of the repository)
ARG BASE=postgres:15-bookworm

FROM ${BASE} AS build
# An older major version to install as well, for "pg_replica upgrade".
ARG UPGRADE_FROM=""
COPY . /src
RUN for major in "$PG_MAJOR" $UPGRADE_FROM; do /src/scripts/package.sh ${major:+--pg $major} --format deb --fast --output /packages || exit; done

FROM ${BASE}
RUN --mount=from=build,source=/packages,target=/packages --mount=source=packaging/container,target=/scripts /scripts/install.sh /packages
ENV PGDATA=/var/lib/postgresql/data/node
EXPOSE 5000 5001 5432 6432 7400 8008
HEALTHCHECK --interval=5s --timeout=5s --start-period=1h CMD ["pg_replica-health"]
# Requests a fast shutdown. Use "docker run --stop-timeout 3600": by default Docker kills the server after 10 s.
STOPSIGNAL SIGTERM
ENTRYPOINT ["tini", "-s", "--", "pg_replica-entrypoint"]
CMD ["postgres"]
