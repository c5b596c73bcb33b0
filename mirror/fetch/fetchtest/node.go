package fetchtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store"
)

// Node is a set of parts with an empty store, and with fakes of everything else.
type Node struct {
	*Parts
	Upstream  *mirrortest.Upstream
	Index     *MemIndex
	Checksums *Checksums
}

// NewNode returns a Node that is closed at the end of the test.
func NewNode(t *testing.T, options ...func(*Config)) *Node {
	t.Helper()
	n := &Node{
		Upstream:  mirrortest.New(),
		Index:     NewMemIndex(),
		Checksums: &Checksums{},
	}
	t.Cleanup(n.Upstream.Close)

	blobs, err := store.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { blobs.Close() })

	upstream := &Proxies{URLs: []string{n.Upstream.URL()}}
	c := Config{Index: n.Index, Store: blobs, Upstream: upstream, Checksums: n.Checksums}
	for _, option := range options {
		option(&c)
	}

	if n.Parts, err = Build(c); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Fetcher.Close(context.Background()); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return n
}

// Add adds a version such as "example.com/m@v1.0.0" to the upstream and to the checksum database.
// It has a go.mod, and the given files in txtar form.
func (n *Node) Add(version string, files ...string) module.Version {
	path, _, _ := strings.Cut(version, "@")
	mv := n.Upstream.Add(version + "\n-- go.mod --\nmodule " + path + "\n" + strings.Join(files, ""))
	zip, mod := n.Upstream.Sums(mv)
	n.Checksums.Set(mv, zip, mod)
	return mv
}

// Noise returns a txtar file of about the given size that compresses badly.
func Noise(size int) string {
	var b strings.Builder
	b.WriteString("-- noise.txt --\n")
	for r := rand.New(rand.NewPCG(1, 2)); b.Len() < size; {
		fmt.Fprintf(&b, "%x\n", r.Uint64())
	}
	return b.String()
}
