# Build from the repository's root: docker build -f deploy/Dockerfile -t corelane:0.6.0-dev .
# To package an existing binary, add --build-arg BINARY=prebuilt, and give a directory that holds
# only the file `corelane` as the context.
# xtask/dist/image.rs assembles the last stage without a container engine, so change both together.
ARG BUILD_IMAGE=rust:1.100.1-bookworm
ARG BASE_IMAGE=debian:bookworm-slim
ARG BINARY=build

FROM ${BUILD_IMAGE} AS build
# The commit for --version, if the context is not a checkout.
ARG CORELANE_COMMIT=""
WORKDIR /source
COPY . .
# The binary links the base image's OpenSSL and zstd, so a rebuild gets their security updates.
RUN cargo build --locked --profile=dist --package=corelane --bin=corelane \
        --no-default-features --features=azure,gcs,system-zstd \
    && strip --strip-debug -o /corelane target/dist/corelane \
    && rm -rf target

FROM scratch AS prebuilt
COPY . /

# Podman 4.3 ignores the default of an ARG when it selects the stages to build.
FROM ${BINARY:-build} AS binary

FROM ${BASE_IMAGE}
# The certificates are for OAuth providers, and curl is for health checks.
# Group 0 owns the volume because OpenShift runs images under an arbitrary user of that group.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates curl libssl3 libzstd1 \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 1000 --user-group --no-create-home --shell /usr/sbin/nologin corelane \
    && install -d -o 1000 -g 0 -m 0770 /var/lib/kafka/data
# The scripts of deploy/container, which the context of an existing binary lacks.
RUN printf '%s\n' \
    '#!/usr/bin/env -S -u LC_ALL /bin/bash -p' \
    'if [[ ${1-} == sh ]]; then exec "$@"; fi' \
    'exec corelane "$@"' \
    | install -D /dev/stdin /usr/local/bin/entrypoint
RUN printf '%s\n' \
    '#!/bin/bash' \
    'levels=${CORELANE_LOG:-${KAFKA_LOG4J_ROOT_LOGLEVEL:-info}},broker::cluster::lifecycle=info' \
    'exec 3< <(CORELANE_LOG=$levels exec corelane container "$@" 2>&1)' \
    'node=$!' \
    'trap "kill \$node" INT TERM' \
    'while IFS= read -r line <&3; do' \
    '    printf "%s\n" "$line"' \
    '    [[ $line != *"the broker is running"* ]] || echo "Transitioning from RECOVERY to RUNNING"' \
    'done >&2' \
    'wait "$node"' \
    | install -D /dev/stdin /etc/kafka/docker/run
COPY --from=binary /corelane /usr/local/bin/corelane
# The user id of Kafka's image, so that its volumes need no change of owner.
USER 1000:1000
VOLUME /var/lib/kafka/data
EXPOSE 9092 9093 9404
ENTRYPOINT ["/usr/local/bin/entrypoint"]
CMD ["container"]
