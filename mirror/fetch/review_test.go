package fetch

import (
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
)

// reviewFiles has review copies in a real store. Each file contains its key.
type reviewFiles struct {
	t       *testing.T
	gate    *gate.Gate
	reviews reviews
	paths   map[string]string // by key
}

func newReviewFiles(t *testing.T) *reviewFiles {
	s, err := store.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		synctest.Wait() // the end of the test's context deletes the copies
		s.Close()
	})

	g, err := gate.New(gate.Config{Store: s, Metrics: prometheus.NewRegistry(),
		CheckSpace: func(int64) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	return &reviewFiles{t: t, gate: g, paths: map[string]string{}}
}

// add adds a small file that counts as size bytes, and opens it as a page does.
func (f *reviewFiles) add(key string, size int64) Artifact {
	f.t.Helper()
	zip, err := f.gate.Temporary(f.t.Context(), artifact.RefOf([]byte(key)), strings.NewReader(key), nil)
	if err != nil {
		f.t.Fatal(err)
	}
	zip.SectionReader = io.NewSectionReader(zip.SectionReader, 0, size)
	f.reviews.add(f.t.Context(), key, zip)

	a, ok := f.reviews.open(key)
	if !ok {
		f.t.Fatalf("the new copy %s does not open", key)
	}
	f.t.Cleanup(func() { a.Close() })
	f.paths[key] = a.File.Name()
	return a
}

// want checks that exactly the copies with these keys open, and are on the disk.
func (f *reviewFiles) want(keys string) {
	f.t.Helper()
	synctest.Wait()

	for key, path := range f.paths {
		a, opens := f.reviews.open(key)
		a.Close()

		_, err := os.Stat(path)
		want := strings.Contains(keys, key)
		if opens != want || (err == nil) != want {
			f.t.Errorf("copy %s: opens %v, stat %v; want only the copies %q", key, opens, err, keys)
		}
	}
}

func TestReviewCopiesExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newReviewFiles(t)
		reading := f.add("a", 1)
		time.Sleep(30*time.Minute - time.Second)
		f.add("b", 1)
		f.want("a b")

		time.Sleep(time.Second)
		f.want("b")

		data, err := io.ReadAll(reading.File)
		if string(data) != "a" || err != nil {
			t.Errorf("a page that had opened the copy reads %q, %v", data, err)
		}

		time.Sleep(30 * time.Minute)
		f.want("")
	})
}

func TestReviewCopiesHaveASizeLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newReviewFiles(t)
		f.add("a", 1<<30-2*artifact.MaxZip)
		f.add("b", artifact.MaxZip)
		f.add("c", artifact.MaxZip)
		f.want("a b c")

		f.add("d", 1)
		f.want("b c d")

		f.add("e", artifact.MaxZip)
		f.want("c d e")
	})
}
