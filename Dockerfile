# The container image of Trellis: static binaries on an empty base. See docs/operations/install.md.

# The compiler runs on the build machine's platform and cross-compiles, so no emulation is needed.
# The version must be the toolchain in go.mod.
FROM --platform=$BUILDPLATFORM golang:1.27.5 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETARCH
ENV GOCACHE=/go/cache
# Keep the flags in sync with .ci/release. A new volume inherits the owner of /var/lib/trellis.
RUN --mount=type=cache,target=/go/cache \
    install -d -m 755 /rootfs /rootfs/var /rootfs/var/lib \
    && install -d -m 700 -o 65532 -g 65532 /rootfs/var/lib/trellis \
    && install -d -m 1777 /rootfs/tmp \
    && install -d -m 755 /rootfs/usr/share/doc/trellis \
    && .ci/licenses >/rootfs/usr/share/doc/trellis/LICENSES.txt \
    && CGO_ENABLED=0 GOOS=linux GOARCH="$TARGETARCH" \
       go build -trimpath -ldflags '-s -w -buildid=' -o /rootfs/ ./cmd/trellis ./cmd/trellis-import

FROM scratch
# VERSION sets only the label. The binary reports the version in internal/buildinfo/buildinfo.go.
ARG VERSION=dev
LABEL org.opencontainers.image.title="Trellis" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /rootfs/ /
# The node creates its data directory inside the volume, because another user may own the volume's
# root.
ENV PATH=/ \
    TRELLIS_DATA_DIR=/var/lib/trellis/data \
    TRELLIS_HTTP_ADDR=:8080 \
    TRELLIS_CLUSTER_ADDR=:8081 \
    TRELLIS_GOSSIP_ADDR=:8082
USER 65532:65532
WORKDIR /var/lib/trellis
VOLUME /var/lib/trellis
EXPOSE 8080/tcp 8081/tcp 8082/tcp 8082/udp
HEALTHCHECK --interval=10s --timeout=10s --start-period=5m CMD ["/trellis", "health"]
ENTRYPOINT ["/trellis"]
CMD ["serve"]
