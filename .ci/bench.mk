##@ Benchmarks and manual runs: these need the internet, a quiet machine or much time

VULNDB_ZIP ?= https://vuln.go.dev/vulndb.zip

real: build ## end-to-end tests against the public Go module proxy and sum.golang.org; VULNDB_ZIP=/FILE names a copy of the vulnerability database
	MODMIRROR_REAL_BINARY=$(CURDIR)/bin/modmirror MODMIRROR_REAL_VULNDB='$(VULNDB_ZIP)' MODMIRROR_REAL_UPSTREAM='$(DEFAULT_UPSTREAM)' $(GO_TEST) -tags real -v -timeout 40m ./cmd/e2e/real
	$(GO_TEST) -tags real -v -timeout 30m $(call only,$(call tests_in,$(call tagged,real,mirror/web/browse))) ./mirror/web/browse

soak: linux ## mixed load for half an hour (SOAK=5m: shorter); then goroutines and memory must be within their bounds
	$(GO_TEST) -tags soak -v -timeout 90m ./cmd/e2e/soak

BENCH_TEST = MODMIRROR_BENCH_BINARY=$(CURDIR)/bin/modmirror $(GO_TEST) -tags bench -v

bench: linux build $(if $(BENCH),$(if $(findstring zones,$(BENCH)),strace),strace) ## measure against nginx; BENCH=zips measures one part, and BENCH_COMPARE=PATH adds another binary
	$(BENCH_TEST) -timeout 75m -run '^TestBench$$/($(BENCH))$(if $(MEMORY),/$(MEMORY))' ./cmd/e2e/bench

bench-backup: linux build ## the speed of a backup and a restore
	$(BENCH_TEST) -timeout 60m -run '^TestBenchBackup$$' ./cmd/e2e/bench

bench-refill: linux build ## the time until a new node holds 5,000 versions (REFILL=100000: more), against copies of the files
	REFILL=$(REFILL) $(BENCH_TEST) -timeout 100m -run '^TestBenchRefill$$' ./cmd/e2e/bench

bench-wan: linux ## builds behind slow and breaking links (as root); BENCH=laptop, zone, edge or breaking measures one part
	$(GO_TEST) -tags wan,bench -v -run '^TestOwnSpeed$$' ./replicate/replicatetest/wannet
	$(GO_TEST) -tags wan,bench -v -timeout 30m -parallel 5 -run '^TestBenchSlowLinks$$/($(BENCH))' ./cmd/e2e/wan

bench-failover: linux ip etcd ## the failover time against etcd (as root)
	$(GO_TEST) -tags wan,bench -v -timeout 30m -run '^TestBenchFailover$$' ./cmd/e2e/wan
