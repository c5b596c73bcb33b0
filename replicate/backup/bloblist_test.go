package backup

import (
	"crypto/sha256"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// The list sorts and finds digests that differ only behind their keys, and joins equal ones.
func TestBlobList(t *testing.T) {
	dir := t.TempDir()
	l, err := newBlobList(dir)
	must(t, err)

	var uses []blobUse
	for i, d := range []artifact.Digest{{9}, {1, 2, 3, 7}, {1, 2, 3, 5}, {1, 2, 3, 7}, {1}} {
		path := "example.com/m" + strings.Repeat("/long", 30*i)
		m := artifact.Manifest{Module: module.Version{Path: path, Version: "v1.0.0"}, ZipSum: fmt.Sprint("h1:", i)}
		m.Zip = artifact.Ref{Digest: d, Size: 10}
		must(t, l.add(m))
		uses = append(uses, blobsOf(m)...)
	}
	must(t, l.finish())

	var got [][]blobUse
	lines := sha256.New()
	for b, err := range l.all() {
		must(t, err)
		got = append(got, b.uses)
		fmt.Fprintf(lines, "%s 10\n", b.ref.Digest)
		if found, err := l.lookup(b.blobUse); err != nil || !reflect.DeepEqual(found, b) {
			t.Errorf("of(%v) = %v, %v", b, found, err)
		}
	}

	if want := [][]blobUse{{uses[4]}, {uses[2]}, {uses[1], uses[3]}, {uses[0]}}; !reflect.DeepEqual(got, want) {
		t.Errorf("all() = %v, want %v", got, want)
	}
	if want := (Sum{4, 40, hexOf(lines)}); l.sum != want {
		t.Errorf("sum = %v, want %v", l.sum, want)
	}
	for _, d := range []artifact.Digest{{}, {1, 2, 3, 6}, {255}} {
		if b, found, err := l.find(d); found || err != nil {
			t.Errorf("find(%v) = %v, %v, want nothing", d, b, err)
		}
	}

	must(t, l.Close())
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("Close leaves %v, %v", left, err)
	}
}
