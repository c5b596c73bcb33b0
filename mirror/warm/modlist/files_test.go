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

func TestEverySkippedLineIsNamed(t *testing.T) {
	failures := 0
	l := List{Skip: func(error) { failures++ }}
	err := l.Parse("f", []byte("app\nnot a module\nc.example v1.0.0 => ../c\nb.example v1\na.example v1.0.0\n"))

	if err != nil || describe(&l) != "a.example@v1.0.0 zip" || failures != 2 || len(l.Skipped) != 4 {
		t.Errorf("got %q, %v, %d failures, skipped %q; want a.example, 2 failures and 4 skipped lines",
			describe(&l), err, failures, l.Skipped)
	}
}

// The body of POST /warm must not make a node read its own disk.
func TestParseFollowsNoPaths(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/go.mod", []byte("module local\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	var l List
	if err := l.Parse("body", []byte("use "+dir+"\nreplace a.example => "+dir)); err != nil {
		t.Fatal(err)
	}
	if b := l.Builds[0]; len(b.Mains)+len(b.Dirs) > 0 || len(l.Skipped) != 1 {
		t.Errorf("got %+v, skipped %q; want no modules, and one skipped line", b, l.Skipped)
	}
}

func TestModfilesAreToldFromOtherFiles(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		".bingo/x.mod": {Data: []byte("module _ // generated\ngo 1.22.1\n")},
		".bingo/x.sum": {Data: []byte(zipA + modB)},
		"music.mod":    {Data: []byte("\x01")},
		"release.sum":  {Data: []byte("0123 app.tar")},
	}); err != nil {
		t.Fatal(err)
	}

	for _, path := range []string{dir, dir + "/.bingo/x.mod", dir + "/.bingo/x.sum"} {
		var l List
		if err := l.Load(path, nil, BuildFiles); err != nil || describe(&l) != both+" go1.22.1" {
			t.Errorf("Load(%s) = %q, %v; want both files of the tool", path, describe(&l), err)
		}
	}
}
