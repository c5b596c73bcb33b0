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

sshd:
	@$(call need,test -x /usr/sbin/sshd,openssh-server)

# The race detector needs cgo.
cc:
	@$(call need,$(call have,gcc) || $(call have,clang),gcc)
	@$(call need,test -e /usr/include/stdlib.h || test "$$(uname)" != Linux,libc6-dev)

curl:
	@$(call need,$(call have,curl),curl)

strace:
	@$(call need,$(call have,strace),strace)

ip:
	@$(call need,$(call have,ip),iproute2)

balancers:
	@$(call need,$(call have_server,haproxy),haproxy,haproxy)
	@$(call need,$(call have_server,nginx),nginx-light,nginx)
	@$(call need,$(call have,caddy),caddy,caddy)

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

git:
	@$(call need,$(call have,git),git)

# Debian's Node.js is too old, so this target installs nothing.
npm:
	@$(call have,npm) && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' || \
		{ echo "This target needs Node.js 26 or newer, with npm. Install it, and put it first in PATH." >&2; exit 1; }

docker:
	@$(call need,$(call have_server,dockerd) || docker version >/dev/null 2>&1,docker.io,docker.socket docker)

debootstrap:
	@$(call need,$(call have_server,debootstrap),debootstrap)

kubelet-programs: ip mmdebstrap
	@$(call need,$(call have,containerd),containerd,containerd)
	@$(call need,$(call have_server,runc),runc)
	@$(call need,test -x /usr/lib/cni/ptp,containernetworking-plugins)
	@$(call need,$(call have_server,iptables),iptables)
	@$(call need,$(call have_server,conntrack),conntrack)
	@$(call need,$(call have,openssl),openssl)
	@$(call need,ldd /bin/busybox 2>&1 | grep -q 'not a dynamic',busybox-static)

# Code compiles faster without inlining. That pays for programs that share little with make build.
QUICK_BUILD = GOFLAGS="$(GOFLAGS) '-gcflags=all=-l -dwarf=false' -gcflags=std="

VERSITYGW_PACKAGE = github.com/versity/versitygw/cmd/versitygw
FAKE_GCS_PACKAGE = github.com/fsouza/fake-gcs-server

versitygw:
	cd cmd/e2e/s3/versitygw && $(QUICK_BUILD) go build -o $(CURDIR)/bin/versitygw $(VERSITYGW_PACKAGE)

fake-gcs-server:
	cd cmd/e2e/clouds/fakegcs && $(QUICK_BUILD) go build -o $(CURDIR)/bin/fake-gcs-server $(FAKE_GCS_PACKAGE)

USER_CACHE = $(or $(XDG_CACHE_HOME),$(HOME)/.cache)
AZURITE_DIR ?= $(USER_CACHE)/modmirror-azurite
AXE_DIR ?= $(USER_CACHE)/modmirror-axe

# npm_install(source, directory) installs the packages of the lock file in source.
# The copy of the lock file in node_modules marks a complete installation.
npm_install = cmp -s $(1)/package-lock.json $(2)/node_modules/.installed || \
	{ mkdir -p $(2) && cp $(1)/package*.json $(2) && cd $(2) && \
	npm ci --ignore-scripts --prefer-offline --no-audit --no-fund --loglevel error && cp package-lock.json node_modules/.installed; }

azurite: npm
	@$(call npm_install,cmd/e2e/clouds/azurite,$(AZURITE_DIR))

axe-core: npm
	@$(call npm_install,cmd/e2e/browser/axe,$(AXE_DIR))

promtool:
	@command -v promtool >/dev/null || $(MAKE) prometheus

wine:
	@$(call need,test -x /usr/lib/wine/wine64,wine64)
	@$(call need,$(call have,wine),wine)
	@$(call need,$(call have,x86_64-w64-mingw32-ld),binutils-mingw-w64-x86-64)

# An installed package would start its server.
prometheus:
	@test -x bin/prometheus || $(call unpack,prometheus,bin,promtool prometheus)

# An installed package would register its emulators with the kernel.
qemu:
	@test -x bin/platforms/qemu-aarch64-static || $(call unpack,qemu-user-static,bin/platforms,qemu-aarch64-static)

# unpack(package, directory, programs) takes programs out of a Debian package, and installs nothing.
unpack = { mkdir -p $(2) && cd $(2) && \
	{ apt-get download -qq $(1) || { $(update_package_lists) && apt-get download -qq $(1); }; } && \
	dpkg --fsys-tarfile $(1)_*.deb | tar -xf - --strip-components 3 $(addprefix ./usr/bin/,$(3)) && rm $(1)_*.deb; }

update_package_lists = $(if $(filter 1,$(INSTALL_TOOLS)),apt-get update -qq,\
	{ echo "Cannot download Debian's package $(1). Run apt-get update, or put these programs in $(2)/: $(3)."; false; })
