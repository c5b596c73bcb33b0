package advisory

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
)

func TestSlowClientsOfFilteredIndexHoldLittleMemory(t *testing.T) {
	const clients, limit = 20, 400 << 10
	var rows []string
	for i := range 1500 {
		rows = append(rows, fmt.Sprintf(`{"path":"example.com/m%d","vulns":[{"id":"ACME-%d"}]}`, i, i))
	}
	db := mustParse(t, zipOf(modulesIndex, "["+strings.Join(rows, ",")+"]",
		"ID/ACME-1.json", osv("ACME-1", "example.com/m1", `"versions":["1.0.0"]`))).vulndb
	parsed, err := db.contents()
	if err != nil {
		t.Fatal(err)
	}

	var responses sync.WaitGroup
	defer responses.Wait()
	rights := Rights{Hides: func(path string) bool { return path == "example.com/m1" }}
	before := liveHeap()

	for range clients {
		r, w := io.Pipe()
		defer r.Close()

		view := vulnView{vulnDB: db, parsed: parsed, rights: rights.cached()}
		responses.Go(func() { w.CloseWithError(view.writeGzip(w, modulesIndex)) })
		if _, err := io.CopyN(io.Discard, r, 100); err != nil {
			t.Fatal(err)
		}
	}

	if got := (liveHeap() - before) / clients; got > limit {
		t.Errorf("each client holds %d bytes, want at most %d", got, limit)
	}
}
