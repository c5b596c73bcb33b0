package advisory

import (
	"bytes"
	"cmp"
	"io"
	"net/http"
	"strings"
	"sync"
)

// vulnDB is the zip of a Go vulnerability database, in memory.
type vulnDB struct {
	archive  *bytes.Reader
	files    map[string]member
	contents func() (*contents, error) // parses the indexes on first use

	compressing sync.Mutex // held while a filtered index is compressed
}

// keepVulnDB copies the zip of a vulnerability database into memory so that it can be served. The
// caller must have validated its JSON files. The root argument is the database's directory in the
// zip.
func (x *Index) keepVulnDB(r *io.SectionReader, root string) error {
	b := make([]byte, r.Size())
	if _, err := r.ReadAt(b, 0); err != nil {
		return err
	}

	x.vulndb = &vulnDB{archive: bytes.NewReader(b), files: map[string]member{}}
	x.vulndb.contents = sync.OnceValues(x.vulndb.readContents)

	err := walkZip(r, func(name string, m member) error {
		name, inside := strings.CutPrefix(cleanName(name), root+"/")
		if !inside || !isJSON(name) {
			return nil
		}
		x.vulndb.files[name] = m
		return x.grow(vulnDBFileCost + len(name))
	})
	if err != nil {
		return err
	}
	return x.addIndexedModules()
}

// addIndexedModules gives each advisory the modules under which the database's index lists it. They
// hide the advisory even if its own file omits them.
func (x *Index) addIndexedModules() error {
	var rows []moduleRow
	_ = x.vulndb.decode(new(unpacker), modulesIndex, &rows) // ServeVulnDB reports a malformed index

	byID := map[string][]string{}
	for _, row := range rows {
		path := pathOf(row.Path)
		for _, v := range row.Vulns {
			byID[v.ID] = append(byID[v.ID], path)
		}
	}

	for _, p := range x.all {
		id, _, _ := strings.Cut(p.text, "\n")
		if err := x.addModules(p, byID[id]); err != nil {
			return err
		}
	}
	return nil
}

// ServeVulnDB answers a GET or HEAD request for a file of the Go vulnerability database
// (go.dev/security/vuln/database#api), such as index/modules.json.gz or ID/GO-2026-0001.json. The
// client gets only the advisories that its rights allow. The file vulndb.zip contains all of those
// advisories.
func (s *Feeds) ServeVulnDB(w http.ResponseWriter, r *http.Request, name string, rights Rights) {
	db, _, pending := s.vulnDB()
	w.Header().Set("Cache-Control", "private, no-cache")
	switch {
	case pending:
		w.Header().Set("Retry-After", "10")
		http.Error(w, "this node has no copy of the vulnerability database yet; its log has the reason",
			http.StatusServiceUnavailable)
		return
	case db == nil:
		http.Error(w, "this mirror serves no vulnerability database; its operator can set --vulndb",
			http.StatusNotFound)
		return
	}

	all, err := db.contents()
	// Do not send err to the client, because it may mention a private advisory.
	if err != nil {
		http.Error(w,
			"the vulnerability database has a malformed or oversized index; its operator must replace the zip",
			http.StatusBadGateway)
		return
	}

	view := vulnView{vulnDB: db, parsed: all, rights: rights.cached()}
	view.serve(w, r, name)
}

func (v vulnView) serve(w http.ResponseWriter, r *http.Request, name string) {
	file, zipped := strings.CutSuffix(name, ".gz")
	contentType, write := "application/json", v.write
	switch {
	case name == "vulndb.zip":
		contentType, write = "application/zip", func(w io.Writer, _ string) error { return v.writeZip(w) }
	case !v.has(file):
		http.Error(w, "no such file in the vulnerability database; see /vulndb/index/db.json", http.StatusNotFound)
		return
	case zipped:
		contentType, write = "application/gzip", v.writeGzip
	}

	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", contentType)
	if r.Method != http.MethodHead {
		// The file is in memory and known to be valid, so only the client's connection can fail.
		_ = write(w, file)
	}
}

// vulnDB returns the vulnerability database that the operator or the centre has chosen. By default,
// it uses the first advisory feed that is a Go vulnerability database. If there is none, pending
// reports whether a feed is still waiting to be downloaded.
func (s *Feeds) vulnDB() (db *vulnDB, source string, pending bool) {
	sources := s.sources()
	chosen := cmp.Or(s.config.VulnDB, s.pins.Load().VulnDB)
	if chosen != "" {
		sources = []string{chosen}
	}

	for _, source := range sources {
		x := s.Index(source)
		if x != nil && x.vulndb != nil {
			return x.vulndb, source, false
		}
		pending = pending || x == nil
	}
	return nil, chosen, pending
}

// SignedVulnDB returns the name by which sites refer to the feed served at /vulndb (see
// [SignedSource]), or "" if there is no such feed.
func (s *Feeds) SignedVulnDB() string {
	if _, source, _ := s.vulnDB(); source != "" {
		return SignedSource(source)
	}
	return ""
}
