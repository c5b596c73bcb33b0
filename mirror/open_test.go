package mirror_test

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
)

func readerWith(edit ...func(*http.Request)) *http.Request {
	r := httptest.NewRequest("GET", "/", nil)
	for _, e := range edit {
		e(r)
	}
	return r
}

// wantContent expects c to have these bytes, and closes it.
func wantContent(t *testing.T, c *mirror.Content, err error, want []byte) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(c)
	if err := errors.Join(err, c.Close()); err != nil || !bytes.Equal(got, want) || c.Size != int64(len(want)) {
		t.Errorf("read %d of %d bytes, want %d: %v", len(got), c.Size, len(want), err)
	}
}

// countingLedger counts all calls.
type countingLedger struct{ atomic.Int64 }

func (l *countingLedger) Fetched(*http.Request, module.Version, time.Time)             { l.Add(1) }
func (l *countingLedger) Missed(*http.Request, module.Version, mirror.Need, time.Time) { l.Add(1) }
func (l *countingLedger) Refused(*http.Request, error, time.Time)                      { l.Add(1) }

func TestOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ledger countingLedger
		g := rig.New(t, func(c *rig.Setup) { c.Ledger = &ledger })
		ctx, reader := t.Context(), readerWith()
		large := g.Add(strings.ReplaceAll(rig.Hello, "hello", "large") + noise()) // its zip is sent from a file
		for _, mv := range []module.Version{rig.HelloV, large} {
			for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
				cached := artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: k, CachedOnly: true}
				if _, err := g.Get(ctx, reader, cached); mirror.StatusOf(err) != 404 {
					t.Errorf("%s before its fetch: %v", cached.Path(), err)
				}
				c, err := g.Open(ctx, reader, mv, k)
				wantContent(t, c, err, g.Up.Artifact(mv, k))
				if zip, mod := g.Up.Sums(mv); c.Manifest.ZipSum != zip || c.Manifest.ModSum != mod || c.Uncommitted {
					t.Errorf("%s %s: %+v", mv, k, c)
				}
				c, err = g.Get(ctx, reader, cached)
				wantContent(t, c, err, g.Up.Artifact(mv, k))
			}
		}
		c, err := g.Get(ctx, reader, artifact.Request{Op: artifact.OpList, Module: module.Version{Path: rig.HelloV.Path}})
		wantContent(t, c, err, []byte("v1.0.0\n"))
		for mv, status := range map[module.Version]int{
			{Path: rig.HelloV.Path, Version: "v1.9.0"}: 404, {Path: rig.HelloV.Path, Version: "main"}: 404,
			{Path: rig.HelloV.Path}: 400, {Path: "example.com/../hello", Version: "v1.0.0"}: 400,
		} {
			if _, err := g.Open(ctx, reader, mv, artifact.Zip); mirror.StatusOf(err) != status {
				t.Errorf("Open(%s) = %v, want status %d", mv, err, status)
			}
		}
		if n := ledger.Load(); n != 0 {
			t.Errorf("the ledger has %d entries", n)
		}
		g.StopServing(artifact.ErrDamaged)
		if _, err := g.Open(ctx, reader, rig.HelloV, artifact.Zip); !errors.Is(err, artifact.ErrDamaged) {
			t.Errorf("Open after StopServing = %v", err)
		}
	})
}

// Open gives each reader the same status and reason as HTTP, also for an artifact that is in
// memory.
func TestOpenAppliesTheGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ruled := rig.NewRuled(t)
		same := func(g *rig.Rig, mv module.Version, status int, edit ...func(*http.Request)) {
			t.Helper()
			c, err := g.Open(t.Context(), readerWith(edit...), mv, artifact.Zip)
			var text string
			if err != nil {
				text = mirror.Reason(err)
			} else {
				wantContent(t, c, err, g.Up.Artifact(mv, artifact.Zip))
			}
			if mirror.StatusOf(err) != status {
				t.Errorf("Open(%s) = %v, want status %d", mv, err, status)
			}
			g.Want(artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Zip}.Path(), status, text, edit...)
		}
		g, plansV := newDoors(t), module.Version{Path: "example.com/plans", Version: "v1.0.0"}
		same(g, plansV, 200, rig.As("acme"))
		same(g, plansV, 401)
		same(g, plansV, 403, rig.As("other"))
		same(g, module.Version{Path: "example.com/secret", Version: "v1.0.0"}, 403, rig.As("acme"))

		g = rig.New(t, func(c *rig.Setup) { c.Access, c.RequireLogin = rig.Doors{}, true })
		same(g, rig.HelloV, 401)
		same(g, rig.HelloV, 200, rig.As("acme"))

		same(ruled.Rig, rig.HelloV, 200)
		ruled.Apply("rules: [{deny: example.com}]")
		same(ruled.Rig, rig.HelloV, 403)
	})
}
