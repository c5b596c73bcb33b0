##@ Release

release: linux build mmdebstrap ## like package, plus the container image, the Helm chart and the plain Linux binary
	@LDFLAGS='$(LDFLAGS)' NFPM=$(NFPM) LAPTOPS='$(LAPTOPS)' deploy/package/release.sh $(DIST) $(ARCHS)

# Helm reads its version from Chart.yaml only, so that file has a copy.
version: ## copy the number in cmd/modmirror/VERSION into the Helm chart
	sed -i 's/^version: .*/version: $(NUMBER)/; s/^appVersion: .*/appVersion: $(NUMBER)/' deploy/helm/Chart.yaml

screenshots: chromium ## regenerate the screenshots in docs/images with Chromium
	$(GO_TEST) -tags browser -run '^TestBrowserScreenshots$$' ./cmd/e2e/browser -screenshots

record-interface: ## at the commit of a release: record its commands, settings, routes, metrics and JSON keys anew
	$(GO_TEST) -tags long -run '^TestReleased' ./cmd/modmirror -release.record

record-data: linux ## after a release: have it write the stored data that later commits must open
	$(IN_MEMORY) $(GO_TEST) -tags long -timeout 20m -run 'OfRelease$$/$(LAST_RELEASE)' ./cmd/e2e -release.record

release-check: linux ## before a release: the tests that are too slow for each commit
	+@.ci/stages compare race sim restores differential wan failover memory fuzz mutants govulncheck clients collector alerts chart platforms containers published kubernetes


##@ The parts of make release-check

# Without a package in its arguments, go test prints the output of a test that passes.
compare: promtool ## play the ordinary week with the last release, COMMIT or BINARY, and print the rows that differ from week.txt
	PATH="$$PATH:$(CURDIR)/bin"; cd cmd/e2e/week && $(WEEK) $(WEEK_FLAGS) -week.compare -week.commit='$(or $(COMMIT),$(LAST_RELEASE))'

memory: ## heavy loads must fit the memory that the manual asks for; MEMORY=tags runs one
	$(MAKE) bench BENCH=memory

RACE = $(IN_MEMORY) CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 go test -race -vet=off -parallel 3 -timeout 40m
CLUSTER_PACKAGES = ./cmd/internal/server ./cmd/internal/server/membership ./mirror ./mirror/fetch/... ./mirror/guard \
	./mirror/store/... ./replicate/... ./sumdb/...

race-cluster: cc ## the part of race to run after a change of the cluster's code: its quick tests
	$(RACE) -short $(CLUSTER_PACKAGES)

# TestNoDeadCode runs none of the product's code, and go/types has a data race of its own (go.dev/issue/81122).
race: cc ssh sshd curl ## run the targets test, long and long-server with the race detector
	$(RACE) -tags long -timeout 90m -skip '^TestNoDeadCode$$' ./...

# CI runs the first seed of the simulation, and the first two of the differential test.
SEEDS = $(if $(SEED),1,24)
FIRST = $(or $(SEED),2)
YEARS = 48
RESTORES = 36
DIFFERENTIAL = 8
LISTS = 30

# A seed that is stuck fails by itself and prints its goroutines, so the number of seeds needs no timeout.
sim: ## simulate clusters under faults: SEEDS seeds starting at FIRST, then make year; SEED=7 runs only that seed
	$(GO_TEST) -tags long -timeout 0 -run '^TestSimulation' ./cmd/internal/server -sim.first $(FIRST) -sim.seeds $(SEEDS)
	$(if $(SEED),,@$(MAKE) year)

year: ## simulate random sequences of disasters and recoveries: YEARS seeds starting at FIRST
	$(IN_MEMORY) $(GO_TEST) -tags long -timeout 0 -run '^TestBadYear$$' ./cmd/internal/server -year.first $(FIRST) -year.seeds $(YEARS)

restores: ## restore a real node after random work and damage, and follow the printed steps: RESTORES seeds starting at FIRST
	$(IN_MEMORY) $(GO_TEST) -tags long -timeout 0 -run '^TestRandomRestores$$' ./cmd/e2e -restores.first $(FIRST) -restores.seeds $(RESTORES)

differential: ## compare the mirror with GOPROXY=direct, and remote sites with their primary mirror, for DIFFERENTIAL seeds; then LISTS upstream lists
	$(IN_MEMORY) $(GO_TEST) -tags long -timeout 0 -run '^TestSameAsDirect$$' ./cmd/e2e -differential.first 3 -differential.seeds $(DIFFERENTIAL)
	$(IN_MEMORY) $(GO_TEST) -tags long -timeout 0 -run '^TestSitesAnswerAsCentre$$' ./cmd/e2e -sites.first 2 -sites.seeds $(DIFFERENTIAL)
	$(IN_MEMORY) $(GO_TEST) -tags long -timeout 0 -run '^TestProjectsBuildOffline$$' ./cmd/e2e -offline.first 3 -offline.seeds $(DIFFERENTIAL)
	$(IN_MEMORY) $(GO_TEST) -tags long -timeout 0 -run '^TestCommandsRepeatInOutage$$' ./cmd/e2e -outage.first 3 -outage.seeds $(DIFFERENTIAL)
	$(IN_MEMORY) $(GO_TEST) -tags long -timeout 0 -run '^TestUpstreamListsWorkLikeGOPROXY$$' ./cmd/e2e -lists.seed 2 -lists.count $(LISTS)

# It needs network namespaces and TUN devices, and a test says what is missing. Without the race detector, as faults.
# The tests mostly wait, and a process has one network at a time, so each test gets a process, and two run at once.
wan: linux ip ## nine nodes in three zones: zone outages, partitions and packet loss (Linux, as root)
	$(GO_TEST) -tags wan ./replicate/replicatetest/wannet
	@$(MAKE) -j2 -O $(addprefix wan/,$(sort $(call tests_in,$(call tagged,wan,cmd/e2e/wan))))

wan/%:
	$(GO_TEST) -tags wan -timeout 20m $(call only,$*) ./cmd/e2e/wan

failover: linux ip balancers ## run builds during short failures and on half-broken networks (Linux, as root); SEED, KINDS and BUILDS select them
	$(GO_TEST) -tags wan -v -timeout 75m ./cmd/e2e/failover \
		-failover.seed=$(or $(SEED),1) -failover.kinds='$(KINDS)' -failover.builds=$(or $(BUILDS),1050)

VULNDB = https://vuln.go.dev

# govulncheck reads the language version with modules off, where go ignores GOTOOLCHAIN. So that Go must be first in PATH.
govulncheck: ## test govulncheck with a mirror, then scan modmirror; VULNDB=URL or file:///DIR names the database
	GOBIN=$(CURDIR)/bin go install golang.org/x/vuln/cmd/govulncheck@v1.11.0
	GOVULNCHECK=$(CURDIR)/bin/govulncheck $(GO_TEST) -tags long,govulncheck -run '^TestGovulncheck$$' ./cmd/e2e
	PATH="$$(go env GOROOT)/bin:$$PATH"; \
	for system in linux $(LAPTOPS); do GOOS=$$system bin/govulncheck -db '$(VULNDB)' ./cmd/modmirror || exit 1; done

# The programs stay outside the repository, where go and the tests would walk through their files.
CLIENTS ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/modmirror-clients

clients: linux ## run the manual's recipes with Gitea, Renovate, mise, Bazel, Hugo and gopls; micromamba and npm install them in CLIENTS
	cmd/e2e/clients/install.sh '$(abspath $(CLIENTS))'
	CLIENTS='$(abspath $(CLIENTS))' $(GO_TEST) -tags clients -timeout 20m ./cmd/e2e/clients

# Only a change of deploy/ can break these two, so run them after such a change too.
alerts: promtool ## test the Prometheus alert rules with promtool
	PATH="$$PATH:$(CURDIR)/bin" $(GO_TEST) -tags alerts $(call only,$(call tests_in,$(call tagged,alerts,cmd/e2e/repotest))) ./cmd/e2e/repotest

chart: linux promtool ## render the Helm chart, and check it against the Kubernetes types
	cd cmd/e2e/chart && $(QUICK_BUILD) $(STATICCHECK) . && $(QUICK_BUILD) go test -count=1 -parallel 8 -timeout 15m .

# The tests run bin/modmirror, so their module shares no dependency with the mirror.
collector: build ## export traces to the receiver of the OpenTelemetry Collector
	cd cmd/e2e/collector && go mod tidy -diff && $(QUICK_BUILD) $(STATICCHECK) . && $(QUICK_BUILD) go test -count=1 .

PROGRAM = LDFLAGS='$(LDFLAGS)' deploy/package/program.sh

platforms: linux wine qemu ## run the Windows and arm64 binaries under Wine and qemu; compile and vet for macOS; INSTALL_TOOLS=1 installs Wine
	$(PROGRAM) windows amd64 bin/platforms/modmirror.exe
	$(PROGRAM) linux arm64 bin/platforms/modmirror-arm64
	GOOS=windows $(QUICK_BUILD) go build -o bin/platforms/go.exe cmd/go
	$(GO_TEST) -tags platforms -timeout 20m ./cmd/e2e/platforms
	GOOS=darwin GOARCH=arm64 $(QUICK_BUILD) go build -o bin/platforms/modmirror-darwin ./cmd/modmirror
	GOOS=darwin GOARCH=arm64 $(QUICK_BUILD) $(VET) -tags alerts,browser,govulncheck,long,mutants,real,s3 ./...

containers: linux build compose ssh ## the images and the compose file, with private modules (as root)
	$(WITH_IMAGE) $(GO_TEST) -tags containers -timeout 15m ./cmd/e2e/release

published: linux ssh skopeo ## install from make release, build it a second time, and run docker build on a clone (as root)
	$(MAKE) release DIST=bin/release ARCHS=$$(go env GOARCH)
	$(WITH_IMAGE) $(GO_TEST) -tags published -timeout 60m ./cmd/e2e/release

KUBERNETES = $(CURDIR)/bin/kubernetes
KUBERNETES_TEST = KUBERNETES_TOOLS=$(KUBERNETES)/tools $(GO_TEST) -tags kubernetes -parallel 4 \
	-exec '$(CURDIR)/cmd/e2e/kubernetes/cluster.sh run'

kubernetes-files: linux build curl
	cmd/e2e/kubernetes/install.sh $(KUBERNETES)/tools
	cmd/e2e/kubernetes/pack.sh $(KUBERNETES)/current

kubernetes-short: kubernetes-files ## mistaken upgrades, a recovery, a restore and edges on a real Kubernetes (as root, with micromamba)
	$(KUBERNETES_TEST) -short -timeout 25m ./cmd/e2e/kubernetes

kubernetes: kubernetes-files ssh ## all procedures of docs/kubernetes.md, an upgrade and lost workers on a real Kubernetes (as root, with micromamba)
	cmd/e2e/kubernetes/pack.sh $(KUBERNETES)/$(LAST_RELEASE) $(LAST_RELEASE)
	$(KUBERNETES_TEST) -timeout 90m ./cmd/e2e/kubernetes

FUZZTIME = 2s

# To make an input shorter takes a minute by default, in which nothing else is tried: all of the time, of targets whose
# coverage differs from run to run.
fuzz: ## run each fuzz target for FUZZTIME; commit a failing input in testdata/fuzz with its fix
	@mkdir -p bin/fuzz; for dir in $(sort $(dir $(shell grep -rl --include='*_test.go' '^func Fuzz' .))); do \
		go test -vet=off -c -fuzz . -o bin/fuzz/test $$dir || exit 1; \
		for target in $$(sed -n 's/^func \(Fuzz[A-Za-z0-9]*\)(.*/\1/p' $$dir/*_test.go); do \
			run="$(CURDIR)/bin/fuzz/test -test.run ^$$ -test.fuzz ^$$target$$ -test.fuzztime $(FUZZTIME) -test.fuzzminimizetime 10x -test.fuzzcachedir $$(go env GOCACHE)/fuzz/modmirror/$$dir"; \
			out=$$(cd $$dir && $$run 2>&1) || { echo "$$out"; exit 1; }; \
			echo "$$target $$(echo "$$out" | sed -n 's/^fuzz: elapsed: \([^,]*, execs: [0-9]*\).*new interesting: .*(total: \([0-9]*\)).*/\1, corpus: \2/p' | tail -1)"; \
		done; \
	done

mutants: ## mutation testing: check that a test catches each deliberate bug; MUTANT=name runs one
	@$(IN_MEMORY) $(GO_TEST) -tags mutants -v -timeout 90m -run '^TestMutants(AreJudged)?$$/$(MUTANT)' ./cmd/e2e/repotest
