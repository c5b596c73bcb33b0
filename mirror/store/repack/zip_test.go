package repack

import (
	"archive/zip"
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

var (
	lib    = module.Version{Path: "example.com/lib", Version: "v1.0.0"}
	source = strings.Repeat("package lib // and so on\n", 200)
)

type entry struct {
	zip.FileHeader
	data string
}

func deflated(name, data string) entry {
	return entry{zip.FileHeader{Name: name, Method: zip.Deflate}, data}
}

// zipOf returns a zip of lib. Its entries have data descriptors.
func zipOf(t *testing.T, entries ...entry) []byte {
	t.Helper()
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for _, e := range entries {
		e.Name = lib.String() + "/" + e.Name
		w, err := z.CreateHeader(&e.FileHeader)
		if err == nil && e.data != "" {
			_, err = w.Write([]byte(e.data))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// repacked repacks a zip, and compares the result with the plan and with x/mod's h1 of both zips.
func repacked(t *testing.T, original []byte) ([]byte, error) {
	t.Helper()
	p, err := newPlan(bytes.NewReader(original), int64(len(original)))
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	h1, err := p.write(t.Context(), &out)
	if err != nil {
		return nil, err
	}
	if want, got := mirrortest.ZipSum(original), mirrortest.ZipSum(out.Bytes()); got != want || h1 != want {
		t.Errorf("the repacked zip has the sum %s, and write reports %s; want %s", got, h1, want)
	}
	if int64(out.Len()) != p.size {
		t.Errorf("the repacked zip has %d bytes, and its plan %d", out.Len(), p.size)
	}
	return out.Bytes(), nil
}

// Nodes of different releases must make the same bytes, whatever order and metadata the original has.
func TestGoldenBytes(t *testing.T) {
	t.Parallel()
	const golden = "83425686db530b207f4ea9519d2cc736ce17cf5a477ef62858fceec84500c645"
	a, b, dir := deflated("a.go", source), deflated("ü/b.go", "package b\n"), deflated("ü/", "")
	dressed := a
	dressed.Comment = "a comment"
	dressed.SetMode(0o755)
	for _, original := range [][]byte{zipOf(t, a, dir, b), zipOf(t, b, dressed, dir)} {
		got, err := repacked(t, original)
		if digest := artifact.DigestOf(got).String(); err != nil || digest != golden || !bytes.Contains(got, []byte(source)) {
			t.Errorf("the repacked zip has the digest %s (%v), want %s", digest, err, golden)
		}
	}
}

func TestOddZipsKeepTheirSum(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	code, link := deflated("a.go", source), deflated("link", "a.go")
	link.SetMode(fs.ModeSymlink | 0o777)
	many := []entry{code}
	for i := range 1<<16 - 2 {
		many = append(many, entry{FileHeader: zip.FileHeader{Name: fmt.Sprint(i)}})
	}
	for name, original := range map[string][]byte{
		"directories":     zipOf(t, deflated("", ""), deflated("d/", ""), code),
		"empty files":     zipOf(t, deflated("empty", ""), entry{FileHeader: zip.FileHeader{Name: "stored"}}, code),
		"Latin-1":         zipOf(t, deflated("caf\xe9.go", source)),
		"a link":          zipOf(t, link, code),
		"zip64":           zipOf(t, many...),
		"no descriptors":  mirrortest.RawZip("a comment", mirrortest.Entry{Name: lib.String() + "/a.go", Data: source}),
		"order of a dash": zipOf(t, deflated("a/b.go", source), deflated("a-b.go", "x"), deflated("a.go", "y")),
	} {
		if _, err := repacked(t, original); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestZipsThatStayUnchanged(t *testing.T) {
	t.Parallel()
	noise := make([]byte, 200<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	// Only the directory is read, so it can declare what would take long to make.
	huge := mirrortest.RawZip("", mirrortest.Entry{Name: lib.String() + "/a", Data: source, Declared: artifact.MaxZip - 50})
	for name, original := range map[string][]byte{
		"no entries":     zipOf(t),
		"stored":         zipOf(t, entry{zip.FileHeader{Name: "a.go"}, source}),
		"incompressible": zipOf(t, deflated("noise", string(noise)), deflated("a.go", source)),
		"repetitive":     zipOf(t, deflated("zeros", string(make([]byte, 2<<20)))),
		"over the limit": append(make([]byte, artifact.MaxZip/maxGrowth+1<<20), huge...),
	} {
		if _, err := newPlan(bytes.NewReader(original), int64(len(original))); !errors.Is(err, ErrUnchanged) {
			t.Errorf("%s: %v, want %v", name, err, ErrUnchanged)
		}
	}
}

var realZips = flag.String("zips", "", "also repack all zips below this `directory`, such as a module cache")

func TestZipsOfADirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "a.zip"), zipOf(t, deflated("a.go", source)), 0o600); err != nil {
		t.Fatal(err)
	}
	var zips, unchanged, before, after int
	err := filepath.WalkDir(cmp.Or(*realZips, dir), func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".zip") {
			return err
		}
		original, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		zips++
		got, err := repacked(t, original)
		if errors.Is(err, ErrUnchanged) {
			unchanged, got = unchanged+1, original
		} else if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		before, after = before+len(original), after+len(got)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%d zips, %d unchanged; %d bytes became %d", zips, unchanged, before, after)
}
