# The image contains one static binary and the public root certificates. `make image` compiles on this machine and uses the stage `prebuilt`.
# To compile in a container instead, which needs a registry: `docker buildx build --platform linux/amd64,linux/arm64 -f deploy/Dockerfile .`
FROM scratch AS base
LABEL org.opencontainers.image.title="Tickwire" \
      org.opencontainers.image.description="Shows every subscribed client the newest market quote" \
      org.opencontainers.image.licenses="Apache-2.0 OR MIT"
# Clients, publishers and operators connect from outside the container, so listen on all addresses.
ENV TICKWIRE_LISTEN__HTTP=0.0.0.0:4000 \
    TICKWIRE_LISTEN__GRPC=0.0.0.0:4001 \
    TICKWIRE_LISTEN__ADMIN=0.0.0.0:4040 \
    TICKWIRE_LISTEN__MESH=0.0.0.0:4100
# The default of store.path.
ENV STATE_DIRECTORY=/var/lib/tickwire
EXPOSE 4000 4001 4040 4100
USER 65532:65532
STOPSIGNAL SIGTERM
ENTRYPOINT ["/tickwire"]
CMD ["serve"]

# The build context is the root directory that deploy/build-static has prepared.
FROM base AS prebuilt
COPY . /
# A new volume gets the owner of its mount point.
COPY --chown=65532:65532 var/lib/ /var/lib/
VOLUME /var/lib/tickwire

FROM --platform=$BUILDPLATFORM rust:1.100.1-bookworm AS build
WORKDIR /tickwire
COPY . .
ARG TARGETARCH
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/tickwire/target,sharing=locked \
    deploy/build-static "$TARGETARCH" /image

FROM base
COPY --from=build /image /
COPY --from=build --chown=65532:65532 /image/var/lib/ /var/lib/
VOLUME /var/lib/tickwire
