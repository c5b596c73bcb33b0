package fetch

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/gate"
)

// The pending artifacts are bounded. One that does not fit is still served.
func TestPendingIsBounded(t *testing.T) {
	f := &Fetcher{config: Config{PassThrough: true}, pending: newPendingQueue(t.TempDir(), slog.New(slog.DiscardHandler))}
	var mv module.Version
	for i := range maxPending + 1 {
		mv = module.Version{Path: "example.com/x", Version: fmt.Sprintf("v1.0.%d", i)}
		v := &gate.Verified{Kind: artifact.Mod, Manifest: artifact.Manifest{Module: mv}, Small: []byte("module x")}
		u, ok := errors.AsType[*gate.UncommittedError](f.keepUncommitted(&gate.UncommittedError{Verified: v, Err: artifact.ErrNoQuorum}))
		if !ok {
			t.Fatalf("%s is not passed on", mv)
		}
		if a, err := f.openUncommitted(u.Verified); err != nil || !a.Uncommitted || string(a.Bytes) != "module x" {
			t.Fatalf("%s: %+v, %v", mv, a, err)
		}
	}
	if n := f.Backlog().Files; n != maxPending || f.pending.get(artifact.Mod, mv) != nil {
		t.Errorf("%d artifacts are pending", n)
	}
}

func TestBacklogIsBoundedInBytes(t *testing.T) {
	p := newPendingQueue(t.TempDir(), slog.New(slog.DiscardHandler))
	zip := func(version string) *pendingItem {
		man := artifact.Manifest{Module: module.Version{Path: "example.com/x", Version: version}}
		return newPendingItem(&gate.Verified{Kind: artifact.Zip, Manifest: man, Ref: artifact.Ref{Size: maxPendingBytes/2 + 1}})
	}

	first, second := zip("v1.0.0"), zip("v1.1.0")
	if !p.add(first) || p.add(second) {
		t.Fatal("want room for exactly one of the zips")
	}
	p.drop(first)
	if !p.add(second) {
		t.Error("a dropped zip still takes room")
	}
}
