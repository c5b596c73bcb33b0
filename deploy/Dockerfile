# In the root of a clone, with nothing but Docker:
#
#	docker build -f deploy/Dockerfile -t modmirror .
#	docker build -f deploy/Dockerfile -t modmirror:minimal --target minimal .
#
# BASE is Debian or Ubuntu, or any image that has sh, git, ssh and root certificates.
ARG GO_IMAGE=golang:1.27.5
ARG BASE=debian:bookworm-slim

# "make image" replaces this stage, up to the next blank line, with the binary that it has built.
FROM ${GO_IMAGE} AS build
ARG GOPROXY
ARG COMMIT=devel
WORKDIR /source
COPY . .
RUN upstream=$(env -u GOPROXY GOENV=off go env GOPROXY) && \
	version=$(cat cmd/modmirror/VERSION)+$COMMIT && \
	CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X main.defaultUpstream=$upstream -X main.version=$version" -o modmirror ./cmd/modmirror && \
	sh deploy/package/imagefiles.sh modmirror /out

# Without git, ssh and a shell: for edges, and for mirrors that fetch only from module proxies.
FROM scratch AS minimal
COPY --from=build /out/etc /etc
COPY --from=build /out/modmirror /modmirror
COPY --from=build --chown=65532:65532 /out/data /data
USER 65532:65532
ENV MODMIRROR_DATA_DIR=/data MODMIRROR_LISTEN=:3000
VOLUME /data
EXPOSE 3000 3001
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s CMD ["/modmirror", "status", "--ready"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/modmirror"]
CMD ["serve"]

# The default. deploy/package/ociarchive.sh gives the image of a release the same settings.
FROM ${BASE} AS full
USER 0:0
RUN if ! { command -v git && command -v ssh; }; then \
		apt-get update && \
		apt-get install -y --no-install-recommends ca-certificates git openssh-client && \
		rm -rf /var/lib/apt/lists/*; \
	fi
# ssh does not run for a user without a name.
RUN echo 'modmirror:x:65532:65532::/data:/sbin/nologin' >>/etc/passwd && \
	echo 'modmirror:x:65532:' >>/etc/group && \
	ln -sf /modmirror /usr/bin/modmirror
COPY --from=build /out/modmirror /modmirror
COPY --from=build --chown=65532:65532 /out/data /data
USER 65532:65532
ENV MODMIRROR_DATA_DIR=/data MODMIRROR_LISTEN=:3000
VOLUME /data
EXPOSE 3000 3001
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s CMD ["/modmirror", "status", "--ready"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/modmirror"]
CMD ["serve"]
