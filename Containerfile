# The `keyway` command in a container, built from this checkout:
#
#   docker build -t keyway -f Containerfile .
#   docker run --rm keyway run --brokers kafka:9092 --group billing --topic orders \
#     --handler http://billing/records --content-type application/json
#
# It has TLS, SCRAM and zstd, and trusts what the base image's own store of certificates has: no `ssl.` property is needed.
# It runs as a user without rights. SIGTERM ends it in good order: what runs is finished and committed, what is buffered is left
# to the group's next member. The 10 s of `docker stop` are enough for calls of up to 7 s. With longer ones, or with --drain,
# give it more with `--stop-timeout 30`, and set --grace below that. See docs/deployment.md.

# A base with glibc 2.41 or later, libgcc and certificates. `--handler exec:` needs a shell as well: debian:13-slim with the
# package ca-certificates has one.
ARG BASE_IMAGE=gcr.io/distroless/cc-debian13
# Rust, a C compiler, make and Perl; its glibc must not be newer than the base's.
ARG BUILD_IMAGE=docker.io/library/rust:1.100-trixie

FROM ${BASE_IMAGE} AS runtime
# By number, so that the base need not have a name for it and Kubernetes can see that it is not root.
USER 65532:65532
# Defaults: a file, a variable such as KEYWAY_GRACE, and an option all win over them.
ENV KEYWAY_DEFAULT_GRACE=8s KEYWAY_DEFAULT_HTTP=*:9464
EXPOSE 9464
ENTRYPOINT ["/usr/local/bin/keyway"]

FROM ${BUILD_IMAGE} AS build
# `dev` builds in half the time what runs at half the speed.
ARG PROFILE=release
# `otel` adds the export of spans; see docs/tracing.md.
ARG FEATURES=
WORKDIR /src
COPY . .
RUN cargo install --locked --profile ${PROFILE} --features "${FEATURES}" --path cli --root /built && strip /built/bin/keyway
RUN scripts/licences notices --features "${FEATURES}" >THIRD-PARTY-NOTICES

FROM runtime
COPY --from=build /built/bin/keyway /usr/local/bin/keyway
COPY --from=build /src/LICENSE-APACHE /src/LICENSE-MIT /src/THIRD-PARTY-NOTICES /usr/share/doc/keyway/
