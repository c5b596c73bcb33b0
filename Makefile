# "make help" lists the targets of this file, and "make help-all" also those of the included files.
# Each has its text after "##", and "##@" begins a group.

# Each other set of flags compiles all dependencies again, so builds, tests and packages share these.
export CGO_ENABLED = 0
# With less garbage collection, the compiler and the linker need about a sixth less CPU time for the same output.
# Their low priority keeps them from delaying the tests that already run.
TOOLEXEC = /usr/bin/env GOGC=400 GOMEMLIMIT=1GiB nice
BUILD_FLAGS = -trimpath '-toolexec=$(TOOLEXEC)'
# Only a debugger reads DWARF; stack traces and profiles do not. The standard library gets no exception: the pattern
# "std" misses the packages that only a test imports, so such a test would compile everything a second time.
BUILD_FLAGS += -gcflags=all=-dwarf=false
export GOFLAGS := $(filter-out $(BUILD_FLAGS),$(shell go env GOFLAGS)) $(BUILD_FLAGS)

# No test asks a cloud's metadata address for the keys of a bucket.
export AWS_EC2_METADATA_DISABLED = true

MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL = build
INCLUDED = .ci/deep.mk .ci/release.mk .ci/bench.mk .ci/tools.mk .ci/ahead.mk
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' Makefile $(INCLUDED))

# What the go toolchain itself would use when nobody sets anything. The mirror's default upstream is linked in from here.
DEFAULT_UPSTREAM := $(shell env -u GOPROXY GOENV=off go env GOPROXY)
# The version is the number of the release and the commit, such as 0.3.0+a5535b6e.
NUMBER := $(shell cat cmd/modmirror/VERSION)
VERSION := $(NUMBER)+$(shell git describe --always --abbrev=8 --dirty=.dirty --exclude '*' 2>/dev/null || echo unknown)
LDFLAGS = -X main.defaultUpstream=$(DEFAULT_UPSTREAM) -X main.version=$(VERSION)

# Packages, images and CI use the toolchain of go.mod, for its security fixes. Many installations of Go ignore that
# line, so GOTOOLCHAIN names it. The other targets follow the go command's setting: with its default, "auto", an older
# Go downloads that toolchain too. "make GOTOOLCHAIN=local" uses the installed Go for any target.
TOOLCHAIN := $(shell sed -n 's/^toolchain //p' go.mod)
package image release systemd containers published govulncheck deep release-check: export GOTOOLCHAIN = $(TOOLCHAIN)


##@ Build and run

build: ## build bin/modmirror
	go build -ldflags '-w $(LDFLAGS)' -o bin/modmirror ./cmd/modmirror

serve: build ## run a mirror with the built-in defaults on localhost:3000
	./bin/modmirror serve

cluster: build ## run three nodes on this machine, as one cluster
	./bin/modmirror cluster local

# A target that needs Linux has this one as its first prerequisite.
linux:
	@test "$$(uname)" = Linux || { echo "make $(MAKECMDGOALS) needs Linux. For packages and images on other systems, see docs/install.md." >&2; exit 1; }

clean: ## delete bin and dist
	rm -rf bin dist


##@ Install and package

ARCHS ?= amd64 arm64
LAPTOPS = darwin windows
DIST = dist
NFPM = github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.49.1
PACKAGE = LDFLAGS='$(LDFLAGS)' NFPM=$(NFPM) deploy/package/build.sh

install: stage ## install below PREFIX, as root with the systemd service; make uninstall removes it
	@bin/stage/install.sh

uninstall: stage
	@bin/stage/install.sh --remove

stage: build
	@rm -rf bin/stage && deploy/package/stage.sh bin/modmirror bin/stage

package: linux build ## write to dist/ a tar.gz, .deb, .rpm and SBOM for each of ARCHS, and the CLI for each OS in LAPTOPS
	@$(PACKAGE) $(DIST) $(ARCHS)
	@LDFLAGS='$(LDFLAGS)' LAPTOPS='$(LAPTOPS)' deploy/package/laptops.sh $(DIST) $(ARCHS)

image: linux build ## build the image with git and ssh (BASE=scratch: without), and the files for deploy/docker-compose.yml
	BASE='$(BASE)' deploy/package/image.sh -t modmirror -t modmirror:$(NUMBER) -t modmirror:$(subst +,_,$(VERSION)) \
		--label org.opencontainers.image.version=$(VERSION)
	deploy/package/composefiles.sh


##@ Test

# Most tests keep their files in memory, if /dev/shm has 4 GiB free and may hold programs. That saves time, and no
# election then waits for the fsync of another test. slow, faults, wan and systemd use the real disk.
IN_MEMORY = $(shell test "$$(df -Pk /dev/shm 2>/dev/null | awk 'NR == 2 { print $$4 }')" -gt 4194304 2>/dev/null && \
	! grep -qs ' /dev/shm .*noexec' /proc/mounts && echo TMPDIR=/dev/shm)

GO_TEST = go test -vet=off -count=1

# With less garbage collection, the go command and the tests need less CPU time. The other targets keep the default.
CACHED_TEST = GOGC=300 $(IN_MEMORY) go test -vet=off -p 4 -toolexec "$(TOOLEXEC) sh \"$$PWD/.ci/toolexec\""

# tests_in returns the names of the tests in some files, and tagged the files in a folder that have exactly one build tag.
# only makes the flag that selects some tests.
tests_in = $(shell sed -n 's/^func \(Test[A-Za-z0-9_]*\).t .*/\1/p' $(1) </dev/null)
tagged = $(shell grep -lx '//go:build $(1)' $(2)/*_test.go)
only = -run '^($(subst $() ,|,$(strip $(1))))$$'

quick: format ## before a commit: gofmt and go test -short ./...
	$(CACHED_TEST) -short ./...

# Tests of clusters mostly wait, so more of them run at a time than a small machine has cores.
test: format ## the main test suite: gofmt and go test ./...
	$(CACHED_TEST) -parallel 4 $(TEST_FLAGS) ./...

one: ## run some tests with make's cache: make one PKG=./mirror RUN=TestTampered; TAG=long adds a build tag
	$(CACHED_TEST) -count=1 -tags '$(TAG)' -run '$(value RUN)' $(or $(PKG),$(error Name a package, as in PKG=./mirror)) $(TEST_FLAGS)

# The stages of CI. Those that share the build of make test come first, so the others can be compiled meanwhile.
# In a+b, both run at once: at least one of them mostly waits. In a,b+c, c runs beside a and then beside b.
STAGES = check test long week browser,clouds+signin,s3 slow,faults,systemd+long-server,incidents

deep: linux ## all checks of CI, in about 35 minutes on two cores, or 50 with empty caches (Linux, as root); .ci/run also selects stages
	@.ci/prerequisites $$(echo $(STAGES) | tr +, '  ')
	+@.ci/stages $(patsubst test,unprivileged,$(STAGES))

ROUNDS = 3
LOAD = $(shell getconf _NPROCESSORS_ONLN)

hunt: ## find unstable tests: repeat the stages in HUNT for ROUNDS rounds, shuffled, beside LOAD busy processes
	@.ci/hunt '$(ROUNDS)' '$(LOAD)' $(HUNT)

list-stages:
	@echo $(STAGES)

format:
	@out=$$(gofmt -l *.go cmd mirror replicate sumdb); test -z "$$out" || { echo "gofmt -w $$out"; exit 1; }

# Helm reads only files inside a chart, and prints a notice for each symbolic link, so the chart has copies.
reference: ## generate docs/reference*.md and docs/contributing/proof.md, and copy the alerts and the dashboard into the Helm chart
	cp deploy/prometheus/modmirror.rules.yml deploy/grafana/modmirror.json deploy/helm/files/
	$(GO_TEST) -tags long -run '^Test(Reference|Proof)IsCurrent$$' ./cmd/e2e/repotest -reference.write


list_targets = awk -F ':.*\#\# ' '/^\#\#@/ { print "\n" substr($$0, 5) } /^[a-z0-9-]+:.*\#\# / { printf "  %-14s %s\n", $$1, $$2 }'

help:
	@$(list_targets) Makefile
	@printf '\nmake help-all also lists the parts of make deep, the targets for a release, and the benchmarks.\n'

help-all:
	@$(list_targets) Makefile $(INCLUDED)

include $(INCLUDED)
