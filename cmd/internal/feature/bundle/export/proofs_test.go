package export

import (
	"net/http"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/feature/bundle"
)

func TestHeadIncludesARecordWhoseTilesHaveNotReachedTheNode(t *testing.T) {
	const latestSize, lookupSize = 5, 8
	n := fakeNode(t, func(_ int, w http.ResponseWriter, r *http.Request) {
		switch bundle.ExportFile.Query(r).Path {
		case "/sumdb/db.test/latest":
			w.Write(tlog.FormatTree(tlog.Tree{N: latestSize}))
		case "/sumdb/db.test/lookup/example.com/!lib@v1.0.0":
			record, _ := tlog.FormatRecord(latestSize, []byte("example.com/Lib v1.0.0 h1:x\n"))
			w.Write(append(record, tlog.FormatTree(tlog.Tree{N: lookupSize})...))
		default:
			http.NotFound(w, r)
		}
	})

	for id, want := range map[int64]int64{latestSize - 1: latestSize, latestSize: lookupSize} {
		p := &proofs{database: "db.test"}
		p.newest.Module, p.newest.ID = module.Version{Path: "example.com/Lib", Version: "v1.0.0"}, id
		if err := p.fetchHead(t.Context(), n); err != nil {
			t.Fatal(err)
		}

		if got := string(p.head); p.size != want || got != string(tlog.FormatTree(tlog.Tree{N: want})) {
			t.Errorf("the head for record %d is %q with the size %d, want the size %d", id, got, p.size, want)
		}
	}
}
