# .ci/stages makes compile-ahead in the background, for the stages in FOR. These recipes only fill caches, so a stage
# may start before its recipe has ended. Each has the flags with which its stage compiles.
# The image comes first: it mostly waits for downloads, which costs nothing while the first stages use all cores.
compile-ahead: $(if $(filter systemd,$(FOR)),ahead/image) $(addprefix ahead/,$(FOR))

ahead/%: ;

ahead/s3:
	cd cmd/e2e/s3/versitygw && $(QUICK_BUILD) go build -o /dev/null $(VERSITYGW_PACKAGE)

ahead/clouds:
	cd cmd/e2e/clouds/fakegcs && $(QUICK_BUILD) go build -o /dev/null $(FAKE_GCS_PACKAGE)

ahead/slow ahead/incidents: ahead/last-release ;

ahead/faults:
	$(COMPILE) -tags faults ./cmd/modmirror

ahead/systemd: ahead/last-release
	go run $(NFPM) --version

ahead/image:
	deploy/package/testimage.sh

ahead/last-release:
	source=$$(mktemp -d) && git archive $(LAST_RELEASE) | tar -x -C $$source && \
		(cd $$source && $(COMPILE) '-gcflags=modmirror/...=-l -dwarf=false' ./cmd/modmirror); rm -rf $$source

# Unlike go build, this links nothing.
COMPILE = go list -export -deps
