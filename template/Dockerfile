# The Helm chart of Tickwire runs this image: `docker build --tag desk:0.1.0 .`
FROM rust:1.100.1-bookworm AS build
WORKDIR /desk
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/usr/local/cargo/git \
    --mount=type=cache,target=/desk/target \
    cargo build --release --locked && cp target/release/desk /usr/local/bin/desk

FROM debian:bookworm-slim
# Feeds, databases and token keys are reached over TLS.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /usr/local/bin/desk /usr/local/bin/desk
# Clients, publishers and operators connect from outside the container, so listen on all addresses.
ENV TICKWIRE_LISTEN__HTTP=0.0.0.0:4000 \
    TICKWIRE_LISTEN__GRPC=0.0.0.0:4001 \
    TICKWIRE_LISTEN__ADMIN=0.0.0.0:4040 \
    TICKWIRE_LISTEN__MESH=0.0.0.0:4100
# The default of store.path. A new volume gets the owner of its mount point.
ENV STATE_DIRECTORY=/var/lib/tickwire
RUN install -d -o 65532 -g 65532 -m 700 /var/lib/tickwire
VOLUME /var/lib/tickwire
EXPOSE 4000 4001 4040 4100
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/desk"]
CMD ["serve"]
