# The container image, built from the Debian package that `npm run release -- --dry-run` writes to `release`:
#
#   docker build -f deploy/Dockerfile -t skein release
#   docker run -v skein-data:/data skein                                  a standalone node
#   docker exec <container> skein status                                  sync status and replication lag
#
# HTTP listens only on the container's loopback interface, unless you set SKEIN_HTTP=0.0.0.0:7401. It requires a token:
# the first start writes one to /data/node/operator.token (docs/reference/security.md). Commands in the container need none.

FROM debian:bookworm-slim AS system
# Node.js needs this library.
RUN apt-get update && apt-get install --yes --no-install-recommends libatomic1 && rm -rf /var/lib/apt/lists

FROM system AS package
ARG TARGETARCH
COPY skein_*_${TARGETARCH}.deb /tmp/
RUN dpkg --install /tmp/skein_*.deb

FROM system
COPY --from=package /usr/lib/skein /usr/lib/skein
COPY --from=package /usr/bin/skein /usr/bin/skein-agents /usr/bin/
# Probes run `node /app/bin/probe.js`.
RUN ln -s /usr/lib/skein/node /usr/local/bin/node \
  && ln -s /usr/lib/skein/node_modules/skein /app \
  && mkdir /data && chown 10001:10001 /data
USER 10001:10001
VOLUME /data
# A subdirectory, because a mount point cannot be renamed for quarantine or replaced by a restore.
ENV SKEIN_DIR=/data/node
# The compile cache is kept in the home directory.
ENV HOME=/data
# Otherwise glibc keeps the memory that each thread has freed for that thread, which is about 25 MB in all.
ENV MALLOC_ARENA_MAX=1
EXPOSE 7400
HEALTHCHECK --interval=10s --timeout=10s --start-period=2m CMD ["node", "/app/bin/probe.js", "/healthz"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["skein"]
CMD ["up", "--json"]
