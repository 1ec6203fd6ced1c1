# Builds the images windlass-hub, windlass-agent and windlass from binaries that are already compiled. At the root of the repository:
#
#   cargo build --release -p windlass-agent
#   docker build -f deploy/Dockerfile --target windlass-agent -t windlass-agent:0.5.0 .
#
# The C library comes from BASE, so BASE must be at least as new as the distribution on which the binaries were compiled.
# deploy/release/images builds this same file without BASE: it replaces the stage `collect` with the build machine's files.
ARG BASE=docker.io/library/debian:stable-slim

FROM ${BASE} AS collect
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates
COPY deploy/release/system-files /usr/local/bin/
RUN system-files /collected

FROM scratch AS system
ARG VERSION=unknown
ARG REVISION=unknown
ARG SOURCE=unknown
COPY --from=collect /collected/root/ /
COPY LICENSE /usr/share/doc/windlass/LICENSE
LABEL org.opencontainers.image.version=${VERSION} \
      org.opencontainers.image.revision=${REVISION} \
      org.opencontainers.image.source=${SOURCE} \
      org.opencontainers.image.licenses=Apache-2.0
ENV PATH=/usr/local/bin
USER 65532:65532

FROM system AS windlass-hub
ARG BINARIES=target/release
COPY --from=collect --chown=65532:65532 /collected/empty/ /var/lib/windlass/
COPY ${BINARIES}/windlass-hub /usr/local/bin/
LABEL org.opencontainers.image.title=windlass-hub \
      org.opencontainers.image.description="Windlass hub, which computes the desired state of each cluster"
EXPOSE 7443/tcp 7443/udp 7444/udp
ENTRYPOINT ["/usr/local/bin/windlass-hub"]

FROM system AS windlass-agent
ARG BINARIES=target/release
COPY --from=collect --chown=65532:65532 /collected/empty/ /var/lib/windlass-agent/
COPY ${BINARIES}/windlass-agent /usr/local/bin/
LABEL org.opencontainers.image.title=windlass-agent \
      org.opencontainers.image.description="Windlass agent, which applies the desired state to one cluster"
# Each malloc arena retains as much memory as the largest object that was parsed in it.
ENV MALLOC_ARENA_MAX=1
ENTRYPOINT ["/usr/local/bin/windlass-agent"]

FROM system AS windlass
ARG BINARIES=target/release
COPY --from=collect --chown=65532:65532 /collected/empty/ /home/windlass/
COPY ${BINARIES}/windlass /usr/local/bin/
LABEL org.opencontainers.image.title=windlass \
      org.opencontainers.image.description="Windlass command-line client"
ENTRYPOINT ["/usr/local/bin/windlass"]
