//go:build real

package real

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/note"

	"modmirror/cmd/e2e/harness"
)

// The mirror serves a signature of each key with which sum.golang.org signs. This fails, for example,
// if those signatures outgrow the size of a stored tree head.
func TestRealSigners(t *testing.T) {
	bin, upstream := os.Getenv("MODMIRROR_REAL_BINARY"), os.Getenv("MODMIRROR_REAL_UPSTREAM")
	if bin == "" || upstream == "" {
		t.Fatal("MODMIRROR_REAL_BINARY or MODMIRROR_REAL_UPSTREAM is not set: run this test by `make real`")
	}

	// Like the go command, prefer a proxy that serves the database.
	const prefix = "/sumdb/sum.golang.org"
	upstream, _, _ = strings.Cut(strings.ReplaceAll(upstream, "|", ","), ",")
	database := strings.TrimSuffix(upstream, "/") + prefix
	if code, _, err := harness.Fetch(database + "/supported"); err != nil || code != http.StatusOK {
		database = "https://sum.golang.org"
	}
	want := signersOf(t, database+"/latest")
	t.Logf("the database signs with %v", want)

	dir := t.TempDir()
	for _, mode := range []string{"--offline=false", "--offline"} {
		t.Run(mode, func(t *testing.T) {
			args := []string{"--data-dir", filepath.Join(dir, "data"), mode}
			p, err := harness.StartProcess(bin, dir, filepath.Join(dir, "mirror.log"), os.Environ(), args)
			if err != nil {
				t.Fatal(err)
			}
			defer p.Kill()

			bodyOf(t, p.URL+"/rsc.io/quote/@v/v1.5.2.mod") // stores the record
			for _, path := range []string{"/latest", "/lookup/rsc.io/quote@v1.5.2"} {
				if got := signersOf(t, p.URL+prefix+path); !slices.Equal(got, want) {
					t.Errorf("%s is signed by %v, want %v", path, got, want)
				}
			}
		})
	}
}

// signersOf returns the sorted ids of the keys named sum.golang.org in the response from url.
func signersOf(t *testing.T, url string) (ids []string) {
	t.Helper()
	body := bodyOf(t, url)
	_, err := note.Open([]byte(body), nil)
	unverified, ok := errors.AsType[*note.UnverifiedNoteError](err)
	if !ok {
		t.Fatalf("%s has no signed tree head: %v\n%s", url, err, body)
	}

	for _, sig := range unverified.Note.UnverifiedSigs {
		if sig.Name == "sum.golang.org" {
			ids = append(ids, fmt.Sprintf("%08x", sig.Hash))
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
