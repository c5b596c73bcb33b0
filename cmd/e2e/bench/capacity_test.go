//go:build bench && linux

package bench

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/replicatetest"
)

// The sizes of a typical version: an info with an origin, and a go.mod with some dependencies. A
// proof in a real tree of 70 million records has ten more hashes than one in the test database.
// The go.mod is padded to make up for them.
const (
	usualInfo = 200
	usualMod  = 1000 + 10*32
)

// capacity measures the disk use of the catalog and the log, for the table of sizes in
// docs/storage.md. Each version has an info and a go.mod, published together. Every third version
// gets a zip later, as with real clients.
func (b *bench) capacity(t *testing.T) {
	for _, count := range []int{10_000, 100_000} {
		dir := filepath.Join(b.work, fmt.Sprint("capacity", count))
		zips := b.publishUsual(t, dir, replicatetest.NewDatabase(t, "sum.example.org"), count)
		name := fmt.Sprintf("%d versions, %d with a zip, ", count, zips)
		for _, f := range []string{"catalog.db", "raft/raft.db"} {
			st, err := os.Stat(filepath.Join(dir, f))
			if err != nil {
				t.Fatal(err)
			}
			b.add(harness.Row{What: name + f + ", MB", Peer: nil, Mirror: harness.Samples{float64(st.Size()) / 1e6}, Aim: harness.Aim{}})
			b.add(harness.Row{What: name + f + ", bytes/version", Peer: nil, Mirror: harness.Samples{float64(st.Size()) / float64(count)}, Aim: harness.Aim{}})
		}
	}
}

// publishUsual publishes count versions, every third with a zip. It returns the number of zips.
func (b *bench) publishUsual(t *testing.T, dir string, db *replicatetest.Database, count int) (zips int) {
	t.Helper()
	n, err := replicate.Open(b.ctx, replicate.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { report(t, n.Close()) }()
	if err := n.SumDBs.TrustDatabase(b.ctx, db.Key); err != nil {
		t.Fatal(err)
	}
	modules := make([]replicatetest.Module, count)
	for i := range modules {
		v := nth(i)
		required := nth(i % 100)
		head := fmt.Sprintf("module %s\n\ngo 1.26\n\nrequire %s %s\n\n// %d", v.Path, required.Path, required.Version, i)
		modules[i] = db.AddModule(v.Path, v.Version, head+strings.Repeat("x", usualMod-len(head)-1)+"\n")
		origin := fmt.Sprintf(`{"Version":"%s","Time":"2024-05-06T07:08:09Z","Origin":{"VCS":"git","URL":"https://%s"}}`, v.Version, v.Path)
		modules[i].Info = []byte(strings.Replace(origin, `"}}`, strings.Repeat("x", max(0, usualInfo-len(origin)))+`"}}`, 1))
	}
	size := db.Size()
	if err := n.SumDBs.CommitTreeHead(b.ctx, db.Name, db.Head(size), 0, nil); err != nil {
		t.Fatal(err)
	}
	const part = 10_000
	for from := 0; from < count; from += part {
		var first, later []artifact.Publication
		for i, m := range modules[from:min(from+part, count)] {
			p := db.Publication(m, size)
			p.Manifest.Zip = artifact.Ref{}
			first = append(first, p)
			if (from+i)%3 == 0 {
				p := db.Publication(m, size)
				p.Info, p.Mod, p.Manifest.Info, p.Manifest.Mod = nil, nil, artifact.Ref{}, artifact.Ref{}
				later = append(later, p)
			}
		}
		zips += len(later)
		for _, ps := range [][]artifact.Publication{first, later} {
			if err := publishEach(b.ctx, n, ps); err != nil {
				t.Fatal(err)
			}
		}
	}
	return zips
}
