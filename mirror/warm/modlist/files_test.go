package modlist

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestUnreadableFileDoesNotStopTheOthers(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"a/go.mod": {Data: []byte("module {{ .Name }}\n\ngo {{ .Go }}\n")},
		"a/go.sum": {Data: []byte(zipA)},
		"b/go.mod": {Data: []byte("module b\ngo 1.22.1\nfuture thing\n")},
		"c/go.sum": {Data: []byte("\x01")},
		"d/go.sum": {Data: []byte(modB)},
	}); err != nil {
		t.Fatal(err)
	}
	var skipped []string
	l := List{Skip: func(err error) { skipped = append(skipped, err.Error()) }}
	if err := l.Load(dir, nil, BuildFiles); err != nil || describe(&l) != both+" go1.22.1" {
		t.Errorf("got %q, %v", describe(&l), err)
	}
	if len(skipped) != 3 || !strings.Contains(skipped[1], "go.mod:3: unknown directive") {
		t.Errorf("skipped %q", skipped)
	}
	if err := new(List).Load(dir, nil, SumFiles); err == nil {
		t.Error("without Skip, a damaged go.sum is no error")
	}
}
