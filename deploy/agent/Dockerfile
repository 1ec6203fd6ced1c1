# Builds the agent image from a prebuilt binary. Build the binary on a Linux distribution that is no newer than the base
# image:
#   cargo build --release -p windlass-agent
#   docker build -f deploy/agent/Dockerfile -t windlass-agent:0.1.0 target/release
FROM debian:stable-slim
COPY windlass-agent /usr/local/bin/windlass-agent
USER 65532
ENTRYPOINT ["windlass-agent"]
