# make serve   build and run a mirror with the built-in defaults on localhost:3000
# make cluster build and run three nodes on this machine, as one cluster
# make install install the binary, man pages and completions; as root also the systemd service. PREFIX=dir; make uninstall
# make package build a tar.gz, a .deb, a .rpm and an SBOM for each of ARCHS (amd64 arm64) in dist/, and the binary for macOS and Windows
# make image   build a container image from deploy/Dockerfile, and a secret for deploy/docker-compose.yml
# make quick   before a commit: formatting, vet, and the fast tests that need no real processes and no simulation, except those of backups
# make test    what a change must pass: formatting, vet, staticcheck, all tests but SLOW and LONG (see below), a few simulated clusters
# make deep    what the project must pass: race (with the LONG tests), slow, browser, signin, s3, differential, more of the simulation,
#              alerts, chart, faults, systemd, wan, fuzz, mutants, and vet and staticcheck of the tests with build tags
# make slow    the SLOW tests: upgrades from older commits, which are compiled for that, the limits of memory, and huge inputs
# make screenshots  take the pictures in docs/images with Chromium
# make version copy the number in cmd/modmirror/VERSION into the Helm chart, after an edit of it
# make browser the pages in Chromium
# make signin  from an empty laptop to a build: three nodes, an OIDC provider, Chromium and the go command
# make s3      the bucket, against a real S3 server on loopback: versitygw, built from cmd/e2e/s3/versitygw/go.mod
# make faults  kill, stop and part real processes, in a build with failpoints (cmd/e2e/faults/README.md)
# make chaos   more of it, and random faults for CHAOS (10m); CHAOS_SEED=7 has those of an earlier run again
# make fuzz    every fuzz target for FUZZTIME (2s); a finding is a file in testdata/fuzz, to be committed with its mend
# make sim     simulate SEEDS (24) clusters under faults, from seed FIRST (1) on; SEED=n: only that one, see cmd/internal/server/testdata/simulation.md
# make differential  random go commands on random repositories, through the mirror and with GOPROXY=direct, for DIFFERENTIAL (10) seeds
# make mutants break each promise on purpose, and see a test go red (cmd/e2e/repotest/testdata/proof.md); make mutants MUTANT=name tries one
# make alerts  have Prometheus' promtool evaluate the alerts of deploy/prometheus in their cases, and read the dashboard
# make chart  render the Helm chart, check it against the Kubernetes types, and run its command lines
# make wan     nine nodes in three zones, in network namespaces: zones are lost, cut off and badly connected (Linux, as root)
# make soak    mixed load for half an hour (SOAK=5m: shorter), after which goroutines must be back and memory within its bounds
# make systemd test the packages and docs/install.md in containers with systemd (as root; installs Docker and debootstrap if they are missing)
# make real    the same promises against the real public Go module proxy and sum.golang.org
# make bench   measure against nginx, and print a table; make bench BENCH=zips measures one part, see cmd/e2e/bench
# make bench-cluster  the same for three nodes on loopback, against a single one; BENCH=loss measures one part
# make bench-backup   backup and restore, against cp -r of the same files
# make bench-refill   how long a new node takes until it holds everything, against copies of the same files; REFILL=10000 for fewer than 100,000 versions
# make bench-wan      what several datacenters cost, on nine nodes in three zones (as root); BENCH=rest measures one part
# make bench-scrub    how long a client waits for a blob that has rotted, how fast a scrub is, and what it costs at rest

# One way to build for the product, the checks, the tests and what tests build: each other way compiles all dependencies again.
export CGO_ENABLED = 0
export GOFLAGS := $(filter-out -trimpath,$(shell go env GOFLAGS)) -trimpath

# No test asks a cloud's metadata address for the keys of a bucket.
export AWS_EC2_METADATA_DISABLED = true

# Property tests take the same cases in each run. RAPID_SEED=0 takes random ones.
export RAPID_SEED ?= 1

STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
NFPM = github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0

# The build tags of tests. The tag faults is apart: it changes a package that nearly all others import.
TAGS = alerts bench browser mutants real s3 soak systemd wan
FAULT_TESTS = $$(go list -tags faults -f '{{range .TestGoFiles}}cmd/e2e/faults/{{.}} {{end}}' ./cmd/e2e/faults)

# Tests by name, without the prefix Test. A test that is in no list runs in unit, and again in race.
# SLOW tests run in slow only. They build binaries of their own, or only compute, so the race detector would add nothing.
SLOW = RollingUpgrade PrivateDuringUpgrade PreviousCommit CostlyInputAtOnce CrowdForOneColdZip HostileClients LargeZipStreams \
	StateMachine CheckZipOfManyEntries OddZipsKeepTheirSum
# LONG tests run in race only.
LONG = FullDisksOfCluster FullNodeDoesNotActOnOldRules ZoneIsLostByTheRunbook RecoverKilled FollowerIsKilled ClusterFollows \
	OtherNamesOfARepository OwnSumDBWithRandomRequests NoLeaderSaysWhy HostileTar RecoverByTheRunbook \
	ChangeOfTheClusterToken RoundRobinClient InstallInOutage BundlesInAnyOrder EdgesBehindABalancer EdgeOfARestoredCentre \
	DamagedBackup BackupIsIncremental BackupOfCluster BackupIsCurrentOrRefused KilledBackupAndRestore EncryptedBackup \
	RestoreFromBuckets ImportOfURLAndBackup MembersChange BuildsGoOnWhileLeadersDie KilledAtAnyMoment ZonesInView \
	OwnSumDBOfStockedCluster RottenBlobInCluster NewNodePullsInBulk AllNodesMove WipedNodeIsReplaced \
	RelayDies RelayMakesRoom VotersAndLeaderOfZones UpstreamFallsSilent ZoneCutOffFetches RandomPathsLeaveMemoryFlat \
	EdgeWithGit DamagedMemberIsReset HangingLeader NodesCompareSettingsAfterReload RefusedNodesSayWhy RemovalWaitsForBlobs \
	Garbage MalwareBlockInCluster LookupsOfFullNode EncryptedBackupFillsTheDisk FollowLyingSource ScrubAndRemoveInBucket \
	ExpiredToken QuickFetch ManyTags BearerOnlyHost CachesWhileTheBucketHangs CachesAskTheirZoneFirst \
	ReadOfShrinkingFile TrashIsBroughtBack HopelessGiveWay VersionsAreThoseOfTheGoCommand QueriesAreThoseOfTheGoCommand \
	LostAndOldFiles DamagedCatalogPages JoinIsResumed ClusterLocal CloneIsRefused RollingRestart LyingNode \
	AddressOfLostMember DatabaseIsAddedNodeByNode LeaderWithAFailedDisk
# MEDIUM tests take seconds, for random cases, large inputs or timeouts. quick leaves them out.
MEDIUM = SameStateByEveryWay ClientBetweenNodes TurnedRowsAreDamage RecoveryDies RecoverRefuses \
	AnnouncedBodies RevocationEndsADownload AckRenews PrivateFromTwoGitMirrors CommitDuringPass CloseWhileTheDiskHangs \
	DirectoryIsBounded ListsAreBoundedInBytes RefusedIsOwed ZipMemory \
	ScrubKeepsItsPromise ManyLossesAreLocated ScrubStateOfNoUse ScrubOfFewBlobs ScrubResumes \
	RoundRobin RoundRobinWithoutQuorum ComposedAnswersFollowTheHead NoForkAtRandom FoundingRule DamagedSnapshot \
	FlippedTreeHead FlippedPublication CheckZipUnderFlippedBytes RandomNamesAreNotKept CachesTakeWhatTheySay ReadHeals \
	PushEvent OldProxyBeforeGit

empty =
names = ($(subst $(empty) ,|,$(strip $(1))))
tests = '^Test$(call names,$(1))$$'
packages = $$(grep -rlE --include='*_test.go' '^func Test$(call names,$(1))[(]' . | xargs -n 1 dirname | sort -u)

# Most tests keep their files in memory, if /dev/shm has 4 GiB free and may hold programs. That saves time, and no
# election then waits for the fsync of another test. slow, faults, wan and systemd use the real disk.
IN_MEMORY = $(shell test "$$(df -Pk /dev/shm 2>/dev/null | awk 'NR == 2 { print $$4 }')" -gt 4194304 2>/dev/null && \
	! grep -qs ' /dev/shm .*noexec' /proc/mounts && echo TMPDIR=/dev/shm)

# What the go toolchain itself would use when nobody sets anything. The mirror's default upstream is linked in from here.
DEFAULT_UPSTREAM := $(shell env -u GOPROXY GOENV=off go env GOPROXY)
# The version is the number of the release and the commit, such as 0.3.0+a5535b6e.
NUMBER := $(shell cat cmd/modmirror/VERSION)
VERSION := $(NUMBER)+$(shell git describe --always --dirty=.dirty --exclude '*' 2>/dev/null || echo unknown)
LDFLAGS = -X main.defaultUpstream=$(DEFAULT_UPSTREAM) -X main.version=$(VERSION)

FUZZTIME = 2s
DIFFERENTIAL = 10
SEEDS = $(if $(SEED),1,24)
FIRST = $(or $(SEED),1)
CHAOS = 10m
CHAOS_SEED =

.PHONY: serve cluster image build quick test deep vet check check-tagged unit race slow sim differential faults chaos fuzz mutants screenshots browser signin versitygw s3 chromium ssh alerts chart systemd wan soak real bench bench-cluster bench-backup bench-refill bench-wan bench-scrub clean

serve: build
	./bin/modmirror serve

cluster: build
	./bin/modmirror cluster local

image: BASE ?= scratch
image: build
	rm -rf bin/image && mkdir -p bin/image/data
	cp bin/modmirror deploy/Dockerfile bin/image/
	cp /etc/ssl/certs/ca-certificates.crt bin/image/
	echo 'modmirror:x:65532:65532::/data:/sbin/nologin' > bin/image/passwd # ssh does not run for a user without a name
	docker build -t modmirror -t modmirror:$(NUMBER) -t modmirror:$(subst +,_,$(VERSION)) \
		--label org.opencontainers.image.version=$(VERSION) --build-arg BASE=$(BASE) bin/image
	mkdir -p -m 700 deploy/secret
	test -s deploy/secret/cluster-token || { ./bin/modmirror cluster token --new > deploy/secret/cluster-token && chmod 644 deploy/secret/cluster-token; }

build:
	go build -ldflags '$(LDFLAGS)' -o bin/modmirror ./cmd/modmirror

ARCHS = amd64 arm64
PACKAGE = LDFLAGS='$(LDFLAGS)' NFPM=$(NFPM) deploy/package/build.sh
.PHONY: package install uninstall version

# Helm reads its version from Chart.yaml only, so that file has a copy.
version:
	sed -i 's/^version: .*/version: $(NUMBER)/; s/^appVersion: .*/appVersion: $(NUMBER)/' deploy/helm/Chart.yaml

package: build
	@$(PACKAGE) dist $(ARCHS)
	@LDFLAGS='$(LDFLAGS)' deploy/package/laptops.sh dist

install uninstall: build
	@rm -rf bin/stage && deploy/package/stage.sh bin/modmirror bin/stage
	@bin/stage/install.sh $(if $(filter uninstall,$@),--remove)

# parts makes the targets one after the other, and says how long each took.
parts = for part in $(1); do start=$$(date +%s); $(MAKE) --no-print-directory $$part || exit 1; echo "=== make $$part: $$(($$(date +%s) - start)) s"; done

# Nearly half of its time is the linker's, so it also leaves out the fakes' own tests, and backups.
quick: vet
	$(IN_MEMORY) go test -vet=off -p 3 -parallel 4 -skip $(call tests,$(SLOW) $(LONG) $(MEDIUM) Simulation) \
		$$(go list ./... | grep -vE '/cmd/e2e|/cmd/modmirror$$|/cmd/internal/server$$|/mirror/upstream/git$$|/(mirror|replicate|sumdb)test|/backup')

test:
	@$(call parts,check build unit 'sim SEEDS=2')

# systemd mostly waits, while chart and fuzz mostly compile. make test has the first two seeds of the simulation.
deep:
	@$(call parts,check-tagged alerts browser signin s3 slow '-j2 -O systemd chart fuzz' race 'sim FIRST=3 SEEDS=22' differential faults wan mutants)

differential:
	$(IN_MEMORY) go test -vet=off -count=1 -timeout 0 -run '^TestSameAsDirect$$' ./cmd/e2e -differential.seeds $(DIFFERENTIAL)

vet:
	@out=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$out" || { echo "gofmt -w $$out"; exit 1; }
	go vet ./...

check: vet
	go run $(STATICCHECK) ./...

# The tests that only deep and the benchmarks run. Their dependencies take long to compile.
# The fault tests are named as files, which needs no tag. With the tag, all packages would be analysed a second time.
check-tagged:
	go vet -tags '$(TAGS)' ./...
	go vet -tags faults ./mirror/base/disk/fault
	go vet $(FAULT_TESTS)
	go run $(STATICCHECK) -tags '$(TAGS)' ./...
	go run $(STATICCHECK) -tags faults ./mirror/base/disk/fault
	go run $(STATICCHECK) $(FAULT_TESTS)

# Tests of clusters mostly wait, so more of them run at a time than a small machine has processors.
unit: ssh
	$(IN_MEMORY) go test -vet=off -p 3 -parallel 4 -timeout 20m -skip $(call tests,$(SLOW) $(LONG) SameAsDirect Simulation) ./...

race: ssh
	$(IN_MEMORY) CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 go test -race -vet=off -parallel 3 -timeout 40m \
		-skip $(call tests,$(SLOW) SameAsDirect) ./...

# The tests of the blob store run once more, on the real disk.
slow:
	go test -vet=off -count=1 -parallel 4 -timeout 20m -run $(call tests,$(SLOW)) $(call packages,$(SLOW))
	go test -vet=off -count=1 ./mirror/store ./mirror/base/disk

# Without -race, which makes it ten times slower; race runs one seed with it.
# A seed that is stuck fails by itself and prints its goroutines, so the number of seeds needs no timeout.
sim:
	go test -vet=off -count=1 -timeout 0 -run '^TestSimulation$$' ./cmd/internal/server -sim.first $(FIRST) -sim.seeds $(SEEDS)

# Without the race detector, which makes processes so slow that they lose each other without any fault.
faults:
	go test -vet=off -tags faults -count=1 ./mirror/base/disk/fault
	CHAOS=45s go test -vet=off -tags faults -count=1 -parallel 3 -timeout 15m -run '^Test(KillAtEachPoint|ErrorAtEachPoint|HangingDiskOfLeader|SlowNode|SplitThreeTwo|Chaos)$$' ./cmd/e2e/faults

chaos:
	CHAOS=$(CHAOS) CHAOS_SEED=$(CHAOS_SEED) go test -vet=off -tags faults -count=1 -parallel 3 -v -timeout 24h \
		-run '^Test(KillAtEachPoint|ErrorAtEachPoint|HangingDiskOfLeader|SplitThreeTwo|MinorityAlone|OneWayPartition|LossyNetwork|Chaos)$$' ./cmd/e2e/faults

# To make an input shorter takes a minute by default, in which nothing else is tried: all of the time, of targets whose
# coverage differs from run to run.
# Up to Go 1.26 a target can fail with nothing but "context deadline exceeded" when its time is over (go.dev/issue/75804):
# that, and nothing else, is tried once more.
fuzz:
	@mkdir -p bin/fuzz; for dir in $$(grep -rl --include='*_test.go' '^func Fuzz' . | xargs -n 1 dirname | sort -u); do \
		go test -vet=off -c -fuzz . -o bin/fuzz/test $$dir || exit 1; \
		for target in $$(sed -n 's/^func \(Fuzz[A-Za-z0-9]*\)(.*/\1/p' $$dir/*_test.go); do \
			run="$(CURDIR)/bin/fuzz/test -test.run ^$$ -test.fuzz ^$$target$$ -test.fuzztime $(FUZZTIME) -test.fuzzminimizetime 10x -test.fuzzcachedir $$(go env GOCACHE)/fuzz/modmirror/$$dir"; \
			out=$$(cd $$dir && $$run 2>&1) || case "$$out" in \
				*"Failing input written"*) echo "$$out"; exit 1 ;; \
				*"context deadline exceeded"*) out=$$(cd $$dir && $$run 2>&1) || { echo "$$out"; exit 1; } ;; \
				*) echo "$$out"; exit 1 ;; \
			esac; \
			echo "$$target $$(echo "$$out" | sed -n 's/^fuzz: elapsed: \([^,]*, execs: [0-9]*\).*new interesting: .*(total: \([0-9]*\)).*/\1, corpus: \2/p' | tail -1)"; \
		done; \
	done

mutants:
	$(IN_MEMORY) go test -vet=off -tags mutants -count=1 -v -timeout 40m -run '^TestMutants(AreJudged)?$$/$(MUTANT)' ./cmd/e2e/repotest

screenshots: chromium
	go test -vet=off -tags browser -count=1 -run '^TestBrowserScreenshots$$' ./cmd/e2e/browser -screenshots

# The page for people in a real browser. Where there is none and none can be installed, make says so loudly.
browser: chromium
	@if $(HAVE_CHROMIUM); then \
		echo go test -tags browser -run '^TestBrowser' ./cmd/e2e/browser; \
		$(IN_MEMORY) go test -vet=off -tags browser -count=1 -timeout 5m -run '^TestBrowser' ./cmd/e2e/browser; \
	else \
		echo '*** NOT RUN: the tests of the page in a browser, as there is no Chromium. Install it (Debian: apt-get install chromium), then: make browser'; \
	fi

signin: chromium
	@if $(HAVE_CHROMIUM); then \
		cd cmd/e2e/browser/signin && go vet -tags signin . && $(IN_MEMORY) go test -vet=off -tags signin -count=1 -timeout 10m .; \
	else \
		echo '*** NOT RUN: the test of sign-in, as there is no Chromium. Install it, then: make signin'; \
	fi

versitygw:
	cd cmd/e2e/s3/versitygw && go build -o $(CURDIR)/bin/versitygw github.com/versity/versitygw/cmd/versitygw

# Each test starts a server of its own, on a free port.
s3: versitygw
	$(IN_MEMORY) VERSITYGW=$(CURDIR)/bin/versitygw go test -vet=off -tags s3 -count=1 -parallel 3 -timeout 10m ./cmd/e2e/s3

HAVE_CHROMIUM = command -v chromium >/dev/null || command -v chromium-browser >/dev/null || command -v google-chrome >/dev/null

# apt installs a Debian package if this user can, and says so. The test that needs it reports if it is still missing.
APT = apt-get install -qq -y --no-install-recommends
apt = { test "$$(id -u)" = 0 && command -v apt-get >/dev/null && echo 'apt-get install $(1)' && \
	{ $(APT) $(1) || { apt-get update -qq && $(APT) $(1); }; } >/dev/null 2>&1; } || true

chromium:
	@$(HAVE_CHROMIUM) || $(call apt,chromium)

# The tests of git over ssh fail without the ssh client.
ssh:
	@command -v ssh >/dev/null || $(call apt,openssh-client)

chart: build
	cd cmd/e2e/chart && go run $(STATICCHECK) . && go test -vet=off -count=1 -timeout 15m .

# promtool of Debian's package prometheus, of which nothing is installed: its server would start.
alerts:
	@mkdir -p bin && export PATH="$$PATH:$(CURDIR)/bin" && \
		{ command -v promtool >/dev/null || (cd bin && { apt-get download -qq prometheus || { apt-get update -qq && apt-get download -qq prometheus; }; } && \
			dpkg --fsys-tarfile prometheus_*.deb | tar -xf - --strip-components 3 ./usr/bin/promtool && rm prometheus_*.deb); } && \
		go test -vet=off -tags alerts -count=1 -v -run '^TestAlert' ./cmd/e2e/repotest

systemd: build
	@$(PACKAGE) bin/dist $$(go env GOARCH)
	image=$$(deploy/package/testimage.sh) && SYSTEMD_IMAGE=$$image go test -vet=off -tags systemd -count=1 -parallel 3 -v -timeout 30m -run '^TestSystemd' ./cmd/e2e/systemd

real: build
	MODMIRROR_REAL_BINARY=$(CURDIR)/bin/modmirror MODMIRROR_REAL_UPSTREAM='$(DEFAULT_UPSTREAM)' go test -tags real -count=1 -v -timeout 40m -run '^TestReal(Bundles)?$$' ./cmd/e2e/real
	go test -tags real -count=1 -v -timeout 30m -run '^TestRealGraphs$$' ./mirror/web/browse

# As root, on Linux with network namespaces and TUN devices; a test says what is missing. Without the race detector, as faults.
# The tests mostly wait, and a process has one network at a time, so two processes share them.
WAN = $(CURDIR)/bin/wan.test -test.timeout 20m
WAN_A = BadWeather
wan:
	@command -v ip >/dev/null || $(call apt,iproute2)
	go test -vet=off -tags wan -count=1 -skip '^TestOwnSpeed$$' ./replicate/replicatetest/wannet
	go test -vet=off -tags wan -c -o bin/wan.test ./cmd/e2e/wan
	cd cmd/e2e/wan || exit 1; $(WAN) -test.run '^TestWAN($(WAN_A))' > $(CURDIR)/bin/wan.log 2>&1 & \
		$(WAN) -test.run '^TestWAN' -test.skip '^TestWAN($(WAN_A))'; status=$$?; wait $$! || status=1; cat $(CURDIR)/bin/wan.log; exit $$status

soak:
	go test -tags soak -count=1 -v -timeout 90m -run '^TestSoak$$' ./cmd/e2e/soak

bench: build $(if $(BENCH),$(if $(findstring bucket,$(BENCH)),versitygw),versitygw)
	MODMIRROR_BENCH_BINARY=$(CURDIR)/bin/modmirror VERSITYGW=$(CURDIR)/bin/versitygw go test -tags bench -count=1 -v -timeout 60m -run '^TestBench$$/($(BENCH))' ./cmd/e2e/bench

bench-cluster: build
	MODMIRROR_BENCH_BINARY=$(CURDIR)/bin/modmirror go test -tags bench -count=1 -v -timeout 60m -run '^TestBenchCluster$$/($(BENCH))' ./cmd/e2e/bench

bench-backup: build
	MODMIRROR_BENCH_BINARY=$(CURDIR)/bin/modmirror go test -tags bench -count=1 -v -timeout 60m -run '^TestBenchBackup$$' ./cmd/e2e/bench

bench-refill: build
	MODMIRROR_BENCH_BINARY=$(CURDIR)/bin/modmirror REFILL=$(REFILL) go test -tags bench -count=1 -v -timeout 100m -run '^TestBenchRefill$$' ./cmd/e2e/bench

# As root, see wan.
bench-wan:
	go test -tags wan -count=1 -v -run '^TestOwnSpeed$$' ./replicate/replicatetest/wannet
	go test -tags 'wan bench' -count=1 -v -timeout 20m -run '^TestBenchWAN$$/($(BENCH))' ./cmd/e2e/wan

bench-scrub:
	go test -tags bench -count=1 -v -timeout 20m -run '^TestBenchScrub$$' ./cmd/e2e/bench

clean:
	rm -rf bin dist
