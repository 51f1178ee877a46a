# The container image, built from the Debian package that `npm run release -- --dry-run` writes to `release`:
#
#   docker build -f deploy/Dockerfile -t skein release
#   docker run -v skein-data:/data skein                                  a standalone node
#   docker exec <container> skein status                                  sync status and replication lag
#
# HTTP listens only on the container's loopback interface, unless you set SKEIN_HTTP=0.0.0.0:7401. It requires a token:
# the first start writes one to /data/node/operator.token (docs/reference/security.md). Commands in the container need none.

FROM node:26-trixie-slim AS system
# The commands expect Node.js where Debian's package `nodejs` has it.
RUN ln -s /usr/local/bin/node /usr/bin/node

FROM system AS package
ARG TARGETARCH
COPY skein_*_${TARGETARCH}.deb /tmp/
# The official image has Node.js, but not as a Debian package.
RUN dpkg --ignore-depends=nodejs --install /tmp/skein_*.deb

FROM system
COPY --from=package /usr/lib/skein /usr/lib/skein
COPY --from=package /usr/bin/skein /usr/bin/skein-agents /usr/bin/
# Probes run `node /app/bin/probe.js`.
RUN ln -s /usr/lib/skein/node_modules/skein /app \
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
