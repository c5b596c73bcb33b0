# The programs that tests need. A target fails if its program is missing, and names the Debian package.
# With INSTALL_TOOLS=1, as in CI, it installs that package.

# need(condition, package, service) runs .ci/install unless the condition holds, and then checks it again.
need = $(1) || { .ci/install $(2) $(3); $(1); }
have = command -v $(1) >/dev/null
have_server = $(have) || test -x /usr/sbin/$(1)

chromium:
	@$(call need,$(call have,chromium) || $(call have,chromium-browser) || $(call have,google-chrome),chromium)

# The tests of git over ssh fail without the ssh client.
ssh:
	@$(call need,$(call have,ssh),openssh-client)

# The race detector needs cgo.
cc:
	@$(call need,$(call have,gcc) || $(call have,clang),gcc)
	@$(call need,test -e /usr/include/stdlib.h || test "$$(uname)" != Linux,libc6-dev)

curl:
	@$(call need,$(call have,curl),curl)

ip:
	@$(call need,$(call have,ip),iproute2)

balancers:
	@$(call need,$(call have_server,haproxy),haproxy,haproxy)
	@$(call need,$(call have_server,nginx),nginx-light,nginx)

etcd:
	@$(call need,$(call have,etcd),etcd-server,etcd)

# Debian's plain squid cannot inspect TLS.
squid:
	@$(call need,/usr/sbin/squid -v 2>/dev/null | grep -q with-openssl,squid-openssl,squid)

compose:
	@$(call need,docker compose version >/dev/null 2>&1 || $(call have,docker-compose),docker-compose)

mmdebstrap:
	@$(call need,$(call have,mmdebstrap),mmdebstrap)

skopeo:
	@$(call need,$(call have,skopeo),skopeo)

versitygw:
	cd cmd/e2e/s3/versitygw && go build -o $(CURDIR)/bin/versitygw github.com/versity/versitygw/cmd/versitygw

promtool:
	@command -v promtool >/dev/null || $(MAKE) prometheus

# The two programs of Debian's package prometheus, of which nothing is installed: its server would start.
prometheus:
	@test -x bin/prometheus || { mkdir -p bin && cd bin && \
		{ apt-get download -qq prometheus || { $(UPDATE_PACKAGE_LISTS) && apt-get download -qq prometheus; }; } && \
		dpkg --fsys-tarfile prometheus_*.deb | tar -xf - --strip-components 3 ./usr/bin/promtool ./usr/bin/prometheus && rm prometheus_*.deb; }

UPDATE_PACKAGE_LISTS = $(if $(filter 1,$(INSTALL_TOOLS)),apt-get update -qq,\
	{ echo "Cannot download Debian's package prometheus. Run apt-get update, or put prometheus and promtool in bin/."; false; })
