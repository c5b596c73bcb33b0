// Package mirrortest is a fake upstream for tests: a GOPROXY (go.dev/ref/mod#goproxy-protocol) in
// this process. A test defines its modules, and can make it lie, stall, fail and redirect.
//
// A module version is a txtar archive. The first line of the archive's comment is MODULE@VERSION,
// and the files are the module's source. By default the upstream serves the archive's go.mod, or
// else "module <path>", and an info with a fixed time. A file ".mod" or ".info" in the archive
// overrides the corresponding response.
//
//	example.com/hello@v1.0.0
//	-- go.mod --
//	module example.com/hello
//	-- hello.go --
//	package hello
//
// A test starts the upstream, adds modules and sets faults:
//
//	up := mirrortest.New()
//	defer up.Close()
//	m := up.Add("example.com/hello@v1.0.0\n-- go.mod --\nmodule example.com/hello\n")
//	zip, mod := up.Sums(m) // for a fake checksum database
//	up.Tamper(m, artifact.Zip, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
//	goproxy := up.URL()
//
// The same archive always produces byte-identical artifacts. An Upstream is safe for concurrent
// use, and may be changed while it serves. Close stops all its goroutines. [Upstream.WriteTree]
// writes a file:// GOPROXY.
//
// The subpackage memnet is a network for tests on the fake clock, and property runs property tests
// with a fixed seed.
package mirrortest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/rogpeppe/go-internal/txtar"
	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	"golang.org/x/mod/sumdb/dirhash"

	"modmirror/mirror/artifact"
)

// Upstream is a fake GOPROXY. Make one with [New].
type Upstream struct {
	mu       sync.Mutex
	projects map[string]*project // by module path; guarded by mu
	mounts   map[string]http.Handler
	faults   faults
	requests []Request
	arrived  chan struct{} // closed and replaced when a request is logged
	server   *httptest.Server
}

// project holds the versions of one module path.
type project struct {
	releases map[string]*release // by version
	aliases  map[string]string   // maps a query, such as a branch name, to a version
}

// release is one module version. Its byte slices are never changed in place.
type release struct {
	artifacts [3][]byte // the .info, go.mod and zip files, in that order
	unlisted  bool
}

func (r *release) data(k artifact.Kind) []byte { return r.artifacts[k-artifact.Info] }

// New returns an upstream with no modules.
func New() *Upstream {
	return &Upstream{
		projects: make(map[string]*project),
		mounts:   make(map[string]http.Handler),
		arrived:  make(chan struct{}),
	}
}

// URL starts the upstream on a loopback port, if it is not started yet, and returns its address.
// An Upstream is also an [http.Handler], for a test that wants its own server.
func (u *Upstream) URL() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.server == nil {
		u.server = httptest.NewServer(u)
	}
	return u.server.URL
}

// Start starts the upstream on l, in place of the loopback port that URL would open.
func (u *Upstream) Start(l net.Listener) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.server = &httptest.Server{Listener: l, Config: &http.Server{Handler: u}}
	u.server.Start()
}

// Close releases stalled requests, and stops the server. It blocks until that is done.
func (u *Upstream) Close() {
	u.mu.Lock()
	s := u.server
	u.server = nil
	u.mu.Unlock()

	// The connections go first, or a released response could end as if it were complete.
	if s != nil {
		s.CloseClientConnections()
		defer s.Close()
	}
	u.Release()
}

// Add adds the module version that the txtar archive describes and returns its path and version. It
// panics if the archive is invalid, which indicates a bug in the test.
func (u *Upstream) Add(archive string) module.Version {
	m, err := u.AddArchive(txtar.Parse([]byte(archive)))
	if err != nil {
		panic(err)
	}
	return m
}

// AddArchive is like Add, but returns an error for an invalid archive.
func (u *Upstream) AddArchive(a *txtar.Archive) (module.Version, error) {
	first, _, _ := strings.Cut(strings.TrimSpace(string(a.Comment)), "\n")
	path, version, ok := strings.Cut(strings.TrimSpace(first), "@")
	m := module.Version{Path: path, Version: version}
	if !ok {
		return m, fmt.Errorf("mirrortest: the archive begins with %q, not with module@version", first)
	}

	files := make(map[string]string)
	override := make(map[string][]byte)
	for _, f := range a.Files {
		if f.Name == ".mod" || f.Name == ".info" {
			override[f.Name] = f.Data
			continue
		}
		files[f.Name] = string(f.Data)
	}

	mod := override[".mod"]
	if mod == nil {
		mod = []byte(cmp.Or(files["go.mod"], "module "+modfile.AutoQuote(path)+"\n"))
	}
	zip, err := makeZip(m, files)
	if err != nil {
		return m, fmt.Errorf("mirrortest: %w", err)
	}

	u.AddZip(m, zip, mod, override[".info"])
	return m, nil
}

// AddZip adds a module version with exactly these bytes, which need not be valid. If info is nil,
// one is generated.
func (u *Upstream) AddZip(m module.Version, zip, mod, info []byte) {
	if info == nil {
		info = Info(m)
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	p := u.project(m.Path)
	p.releases[m.Version] = &release{artifacts: [3][]byte{bytes.Clone(info), bytes.Clone(mod), bytes.Clone(zip)}}
}

// AddPath adds a module that has no versions, so that /@v/list returns an empty list and not 404.
func (u *Upstream) AddPath(path string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.project(path)
}

// project returns the entry of a module path, and creates it if needed. The caller holds u.mu.
func (u *Upstream) project(path string) *project {
	p := u.projects[path]
	if p == nil {
		p = &project{releases: make(map[string]*release), aliases: make(map[string]string)}
		u.projects[path] = p
	}
	return p
}

// Alias makes query, a branch name or a commit hash, resolve to version. The query "latest" sets
// the answer to @latest.
func (u *Upstream) Alias(path, query, version string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.project(path).aliases[query] = version
}

// DeleteVersion removes a version completely.
func (u *Upstream) DeleteVersion(m module.Version) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.project(m.Path).releases, m.Version)
}

// Unlist removes a version from /@v/list. Its artifacts can still be downloaded.
func (u *Upstream) Unlist(m module.Version) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if r := u.project(m.Path).releases[m.Version]; r != nil {
		r.unlisted = true
	}
}

// LoadDir adds every *.txt and *.txtar archive in dir and returns their module versions, in file
// name order.
func (u *Upstream) LoadDir(dir string) ([]module.Version, error) {
	names, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	var list []module.Version
	for _, e := range names {
		if ext := filepath.Ext(e.Name()); ext != ".txt" && ext != ".txtar" {
			continue
		}

		a, err := txtar.ParseFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return list, err
		}
		m, err := u.AddArchive(a)
		if err != nil {
			return list, fmt.Errorf("%s: %w", e.Name(), err)
		}
		list = append(list, m)
	}

	return list, nil
}

// Artifact returns the bytes of one artifact, ignoring injected faults, or nil if the version is
// unknown.
func (u *Upstream) Artifact(m module.Version, k artifact.Kind) []byte {
	u.mu.Lock()
	defer u.mu.Unlock()
	if p := u.projects[m.Path]; p != nil && p.releases[m.Version] != nil {
		return bytes.Clone(p.releases[m.Version].data(k))
	}
	return nil
}

// Sums returns the go.sum hashes of m as a checksum database would, ignoring injected faults. A zip
// that cannot be hashed gets the hash of an empty file list. For an unknown version both hashes are
// empty.
func (u *Upstream) Sums(m module.Version) (zip, mod string) {
	z := u.Artifact(m, artifact.Zip)
	if z == nil {
		return "", ""
	}
	return ZipSum(z), ModSum(u.Artifact(m, artifact.Mod))
}

// Versions returns all module versions, sorted.
func (u *Upstream) Versions() []module.Version {
	u.mu.Lock()
	defer u.mu.Unlock()

	var list []module.Version
	for path, p := range u.projects {
		for v := range p.releases {
			list = append(list, module.Version{Path: path, Version: v})
		}
	}

	module.Sort(list)
	return list
}

// ModSum returns the go.sum hash of a go.mod file.
func ModSum(mod []byte) string {
	h, err := dirhash.Hash1([]string{"go.mod"}, func(string) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(mod)), nil
	})
	if err != nil {
		panic(err) // nothing here can fail
	}
	return h
}

// Info generates a .info file for m. The timestamp is fixed, unless m has a pseudo-version, which
// contains one.
func Info(m module.Version) []byte {
	t := time.Date(2024, 2, 29, 12, 0, 0, 0, time.UTC)
	if module.IsPseudoVersion(m.Version) {
		if pt, err := module.PseudoVersionTime(m.Version); err == nil {
			t = pt
		}
	}

	b, err := json.Marshal(struct {
		Version string
		Time    time.Time
	}{m.Version, t})
	if err != nil {
		panic(err) // nothing here can fail
	}
	return b
}

// list returns the body of /@v/list. As the protocol requires, it omits pseudo-versions.
func (p *project) list() []byte {
	var vs []string
	for v, r := range p.releases {
		if !r.unlisted && !module.IsPseudoVersion(v) {
			vs = append(vs, v)
		}
	}
	semver.Sort(vs)

	var b bytes.Buffer
	for _, v := range vs {
		b.WriteString(v + "\n")
	}
	return b.Bytes()
}

// latest returns the answer to @latest, or "". It prefers the highest release, then the highest
// pre-release, then the highest pseudo-version.
func (p *project) latest() string {
	if v, ok := p.aliases["latest"]; ok {
		return v
	}

	rank := func(v string) int {
		switch {
		case module.IsPseudoVersion(v):
			return 0
		case semver.Prerelease(v) != "":
			return 1
		}
		return 2
	}

	best := ""
	for v := range p.releases {
		if best == "" || cmp.Or(rank(v)-rank(best), semver.Compare(v, best)) > 0 {
			best = v
		}
	}
	return best
}
