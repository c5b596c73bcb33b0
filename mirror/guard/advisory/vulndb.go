package advisory

import (
	"bytes"
	"cmp"
	"io"
	"net/http"
	"strings"
)

// vulnDB is the zip of a Go vulnerability database, in memory.
type vulnDB struct {
	archive *bytes.Reader
	files   map[string]member
}

// keepVulnDB copies a zip whose JSON files have been read without an error. The database is in
// the directory root.
func (x *Index) keepVulnDB(r *io.SectionReader, root string) error {
	b := make([]byte, r.Size())
	if _, err := r.ReadAt(b, 0); err != nil {
		return err
	}
	x.vulndb = &vulnDB{bytes.NewReader(b), map[string]member{}}
	return walkZip(r, func(name string, m member) error {
		name, inside := strings.CutPrefix(cleanName(name), root+"/")
		if !inside || !isJSON(name) {
			return nil
		}
		x.vulndb.files[name] = m
		return x.grow(100 + len(name))
	})
}

// ServeVulnDB answers a GET or HEAD request for a file of the Go vulnerability database (go.dev/security/vuln/database#api),
// such as index/modules.json.gz or ID/GO-2026-0001.json.
func (s *Feeds) ServeVulnDB(w http.ResponseWriter, r *http.Request, name string) {
	db, _, pending := s.vulnDB()
	w.Header().Set("Cache-Control", "private, no-cache")
	switch {
	case pending:
		w.Header().Set("Retry-After", "10")
		http.Error(w, "this node has no copy of the vulnerability database yet; its log has the reason", http.StatusServiceUnavailable)
		return
	case db == nil:
		http.Error(w, "this mirror serves no vulnerability database; its operator can set --vulndb", http.StatusNotFound)
		return
	}
	name, zipped := strings.CutSuffix(name, ".gz")
	file, ok := db.files[name]
	if !ok {
		http.Error(w, "no such file in the vulnerability database; see /vulndb/index/db.json", http.StatusNotFound)
		return
	}
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", "application/json")
	if zipped {
		w.Header().Set("Content-Type", "application/gzip")
	}
	if r.Method == http.MethodHead {
		return
	}
	// The file is in memory and was read once, so only the client can fail.
	if u := new(unpacker); zipped {
		_ = file.writeGzip(w, db.archive)
	} else if u.open(db.archive, file) == nil {
		_, _ = io.Copy(w, u)
	}
}

// vulnDB returns the database that the operator or the centre has chosen, or else the first feed
// that is one. If there is none, pending reports whether a feed has no copy yet.
func (s *Feeds) vulnDB() (db *vulnDB, source string, pending bool) {
	sources, chosen := s.sources(), cmp.Or(s.config.VulnDB, s.pins.Load().VulnDB)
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

// SignedVulnDB returns the [SignedSource] of the feed that /vulndb serves, or "".
func (s *Feeds) SignedVulnDB() string {
	if _, source, _ := s.vulnDB(); source != "" {
		return SignedSource(source)
	}
	return ""
}
