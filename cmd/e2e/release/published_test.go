//go:build published

package release

import (
	"debug/elf"
	"encoding/json"
	"net/http"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// "make published" has written a release for this machine's architecture to bin/release.
func TestFiles(t *testing.T) {
	s := newSite(t)
	s.sh(`cd "$REPO/bin/release"; sha256sum -c SHA256SUMS; test $(ls | wc -l) = $(($(wc -l < SHA256SUMS) + 1))`,
		`\.deb: OK`, `\.rpm: OK`, `\.tar\.gz: OK`, `\.oci\.tar: OK`, `\.tgz: OK`, `^modmirror_darwin_\w+: OK`, `\.exe: OK`)
	s.sh(`! ls "$REPO/bin/release" | grep ^modmirror_ | grep -v _$ARCH`)

	program, err := elf.Open(harness.Path("bin/release/modmirror_linux_" + runtime.GOARCH))
	s.check(err)
	defer program.Close()
	if program.Section(".symtab") != nil || program.Section(".debug_info") != nil {
		t.Error("the program is not stripped")
	}

	for file := range strings.SplitSeq(s.sh(`ls "$REPO"/bin/release/*.cdx.json`, "oci", "darwin", "windows"), "\n") {
		var sbom struct{ Components []struct{ Name string } }
		err := json.Unmarshal([]byte(harness.ReadFile(t, file)), &sbom)
		if err != nil || len(sbom.Components) < 20 {
			t.Errorf("%s has %d components: %v", file, len(sbom.Components), err)
		}
	}
}

// Each form of the release installs in a container that has no Go, no source and no network but the site's.
func TestInstall(t *testing.T) {
	for name, install := range map[string]string{
		"deb":     "apt install -y /release/*.deb",
		"rpm":     "rpm -i --nodeps /release/*.rpm",
		"archive": "tar -xzf /release/*.tar.gz; modmirror_*/install.sh",
		"program": "install /release/modmirror_linux_* /usr/bin/modmirror",
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			node := s.start(`-v "$REPO/bin/release:/release:ro" -w /root $BASE_IMAGE sh -ec '` + install +
				"; exec modmirror serve --listen :3000 --program-dir /release'")
			s.WantStatus(node, publicZip, http.StatusOK)

			for file := range strings.FieldsSeq(s.WantStatus(node, "/v1/program/", http.StatusOK)) {
				if s.WantStatus(node, "/v1/program/"+file, http.StatusOK) != harness.ReadFile(t, harness.Path("bin/release", file)) {
					t.Errorf("the node's %s is not that of the release", file)
				}
			}
		})
	}
}

func TestImageArchive(t *testing.T) {
	s := newSite(t)
	s.sh(`skopeo copy oci-archive:"$(ls "$REPO"/bin/release/*.oci.tar)" dir:copy`) // it checks all digests

	image := strings.TrimPrefix(s.sh(`docker load -q -i "$REPO"/bin/release/*.oci.tar | tail -1`), "Loaded image: ")
	s.later("docker rmi " + image)
	s.sh(`tar -xzOf "$REPO"/bin/release/*.tgz modmirror/values.yaml`, "^image: "+image+"$")
	s.wantPrivateModules(image)
	s.waitFor("docker inspect -f '{{.State.Health.Status}}' $ID", "^healthy$")

	const settings = "docker image inspect -f '{{with .Config}}{{.User}} {{.Env}} {{.Volumes}} {{.ExposedPorts}} " +
		"{{json .Healthcheck}} {{.StopSignal}} {{.Entrypoint}} {{.Cmd}}{{end}}' "
	s.buildImage("$BASE_IMAGE")
	if got, want := s.sh(settings+image), s.sh(settings+"modmirror:$ID"); got != want {
		t.Errorf("the archive has the settings\n%s\nand the Dockerfile\n%s", got, want)
	}
}

// Another directory, umask, time zone and tag, and an empty build cache, change no byte.
func TestSecondBuild(t *testing.T) {
	s := newSite(t)
	s.sh(`git -C "$REPO" diff --quiet HEAD || { echo 'commit your changes first'; exit 1; }
umask 077; git clone -q "$REPO" clone; cd clone; git tag v0.99.0; git config core.abbrev 12
TZ=Asia/Tokyo GOCACHE=$PWD/../cache make package ARCHS=$ARCH LAPTOPS=
sums=$PWD/dist/SHA256SUMS; cd "$REPO/bin/release"; sha256sum -c "$sums"`)
}

// goImage makes a stand-in for the image with Go. It has the compiled dependencies, which saves minutes.
const goImage = `mkdir golang; cache=$(go env GOCACHE)
(cd "$REPO"; go list -deps -export -f '{{.Export}}' ./cmd/modmirror; find "$cache" -name '*-a') |
	sed -n "s|^$cache/||p" | tar -C "$cache" -cf golang/cache.tar -T -
tar -C "$(go env GOROOT)" -chf golang/go.tar .
cat > golang/Dockerfile <<END
FROM $BASE_IMAGE
ADD go.tar /usr/local/go
ADD cache.tar /cache
ENV PATH=/usr/local/go/bin:/usr/bin:/bin GOTOOLCHAIN=local GOCACHE=/cache
END
docker build -t golang:$ID golang`

func TestDockerBuild(t *testing.T) {
	s := newSite(t)
	modules := s.serve(http.FileServer(http.Dir(filepath.Join(s.sh("go env GOMODCACHE"), "cache/download"))))
	s.sh(goImage)
	s.later("docker rmi golang:$ID")

	// BuildKit cannot join the site's network.
	build := "DOCKER_BUILDKIT=0 docker build -f deploy/Dockerfile --network $ID --build-arg GOPROXY=" + modules +
		" --build-arg GO_IMAGE=golang:$ID --build-arg BASE=$BASE_IMAGE "
	s.sh(`git clone -q "$REPO" clone; cd clone; mkdir deploy/secret; echo secret | tee git-token deploy/secret/token`)
	for _, target := range []string{"build", "minimal"} {
		s.sh("cd clone; " + build + "--target " + target + " -t modmirror:$ID-" + target + " .")
		s.later("docker rmi modmirror:$ID-" + target)
	}
	s.sh("cd clone; " + build + "-t modmirror:$ID .")
	s.later("docker rmi modmirror:$ID")

	s.sh("docker run --rm --network none modmirror:$ID-build test ! -e git-token -a ! -e deploy/secret -a -e go.mod")
	s.sh("docker run --rm --network none modmirror:$ID-minimal config check") // it needs a default upstream
	s.wantPrivateModules("modmirror:$ID")
}
