package advisory

import (
	"archive/zip"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"modmirror/mirror/base/textfile"
)

const (
	dbIndex      = "index/db.json"
	modulesIndex = "index/modules.json"
	vulnsIndex   = "index/vulns.json"
)

var goAdvisory = regexp.MustCompile(`^ID/GO-\d{4}-\d+\.json$`)

// contents holds the parsed indexes of a vulnerability database, and the modules that each advisory
// affects.
type contents struct {
	modules []moduleRow
	vulns   []vulnRow
	// affectedModules maps each advisory's file name to the module paths that it affects.
	affectedModules map[string][]string
	// thirdParty is true for the advisory files whose URL points outside the Go project.
	thirdParty map[string]bool
}

type moduleRow struct {
	Path  string    `json:"path"`
	Vulns []vulnRow `json:"vulns"`
}

type vulnRow struct {
	ID       string   `json:"id"`
	Modified string   `json:"modified,omitempty"`
	Fixed    string   `json:"fixed,omitempty"`
	Aliases  []string `json:"aliases,omitempty"`
}

func (r vulnRow) file() string { return "ID/" + r.ID + ".json" }

func (db *vulnDB) readContents() (*contents, error) {
	c := &contents{affectedModules: map[string][]string{}, thirdParty: map[string]bool{}}
	u := new(unpacker)
	if err := db.decode(u, modulesIndex, &c.modules); err != nil {
		return nil, err
	}
	if err := db.decode(u, vulnsIndex, &c.vulns); err != nil {
		return nil, err
	}

	for _, m := range c.modules {
		for _, row := range m.Vulns {
			c.affectedModules[row.file()] = append(c.affectedModules[row.file()], m.Path, pathOf(m.Path))
		}
	}

	// Read the advisories themselves too, because the index may omit an advisory or some of its
	// modules.
	for file := range db.files {
		var e struct {
			Affected []affectedPackage
			Database struct{ URL string } `json:"database_specific"`
		}
		if db.decode(u, file, &e) != nil {
			continue
		}

		c.thirdParty[file] = e.Database.URL != "" && !strings.HasPrefix(e.Database.URL, "https://pkg.go.dev/vuln/")
		for _, a := range e.Affected {
			c.affectedModules[file] = append(c.affectedModules[file], pathOf(a.name()))
		}
		c.affectedModules[file] = slices.Compact(c.affectedModules[file])
	}
	return c, nil
}

// decode parses a JSON file in the database. A missing file is not an error.
func (db *vulnDB) decode(u *unpacker, file string, into any) error {
	m, ok := db.files[file]
	if !ok {
		return nil
	}
	if err := u.open(db.archive, m); err != nil {
		return err
	}

	data, err := io.ReadAll(io.LimitReader(u, maxEntry))
	if err != nil {
		return err
	}
	if countValues(data) > 4*maxValues {
		return errTooLarge
	}

	return json.Unmarshal([]byte(textfile.ToUTF8(data)), into)
}

// vulnView is a vulnerability database as one client sees it.
type vulnView struct {
	*vulnDB
	parsed *contents
	rights Rights
}

// has reports whether the file exists and the client may see it. Files other than indexes and
// advisories are never served, because they could mention a module that the client may not see.
func (v vulnView) has(file string) bool {
	if _, exists := v.files[file]; !exists {
		return false
	}
	if file == dbIndex || file == modulesIndex || file == vulnsIndex {
		return true
	}
	_, isAdvisory := v.parsed.affectedModules[file]
	return isAdvisory && !v.hides(file)
}

func (v vulnView) hides(file string) bool {
	if v.rights.OnlyGo && (!goAdvisory.MatchString(file) || v.parsed.thirdParty[file]) {
		return true
	}
	return v.rights.hidesAny(v.parsed.affectedModules[file])
}

func (v vulnView) visible(rows []vulnRow) []vulnRow {
	isHidden := func(r vulnRow) bool { return v.hides(r.file()) }
	if !slices.ContainsFunc(rows, isHidden) {
		return rows
	}
	return slices.DeleteFunc(slices.Clone(rows), isHidden)
}

// filteredIndex returns the contents of an index file, minus the advisories that this client may
// not see. If ok is false, nothing was removed and the stored file can be sent unchanged.
func (v vulnView) filteredIndex(file string) (index any, ok bool) {
	switch file {
	case vulnsIndex:
		rows := v.visible(v.parsed.vulns)
		return rows, len(rows) < len(v.parsed.vulns)

	case modulesIndex:
		modules := []moduleRow{}
		for _, m := range v.parsed.modules {
			rows := v.visible(m.Vulns)
			ok = ok || len(rows) < len(m.Vulns) || len(rows) == 0
			if len(rows) > 0 {
				modules = append(modules, moduleRow{Path: m.Path, Vulns: rows})
			}
		}
		return modules, ok
	}
	return nil, false
}

func (v vulnView) write(w io.Writer, file string) error { return v.unpack(w, new(unpacker), file) }

func (v vulnView) unpack(w io.Writer, u *unpacker, file string) error {
	if index, ok := v.filteredIndex(file); ok {
		return json.NewEncoder(w).Encode(index)
	}

	if err := u.open(v.archive, v.files[file]); err != nil {
		return err
	}
	_, err := io.Copy(w, u)
	return err
}

func (v vulnView) writeGzip(w io.Writer, file string) error {
	index, ok := v.filteredIndex(file)
	if !ok {
		return v.files[file].writeGzip(w, v.archive)
	}

	// Each run of govulncheck requests an index. Compressing it takes over 1 MB, which a waiting or
	// slow client must not hold.
	var compressed bytes.Buffer
	v.compressing.Lock()
	z, _ := gzip.NewWriterLevel(&compressed, gzip.BestSpeed) // the level is valid
	err := cmp.Or(json.NewEncoder(z).Encode(index), z.Close())
	v.compressing.Unlock()
	if err != nil {
		return err
	}

	_, err = compressed.WriteTo(w)
	return err
}

// writeZip writes a zip of all files that the client may see. The zip is not compressed, because
// anonymous clients can request it and compression would cost CPU time.
func (v vulnView) writeZip(w io.Writer) error {
	z := zip.NewWriter(w)
	u := new(unpacker)
	for _, file := range slices.Sorted(maps.Keys(v.files)) {
		if !v.has(file) {
			continue
		}

		to, err := z.CreateHeader(&zip.FileHeader{Name: file})
		if err != nil {
			return err
		}
		if err := v.unpack(to, u, file); err != nil {
			return err
		}
	}
	return z.Close()
}
