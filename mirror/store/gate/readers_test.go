package gate_test

import (
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
)

// At each step of an ingest, a request gets no byte of the artifact, or waits and gets all of it.
func TestReadersDuringIngest(t *testing.T) {
	const path = rig.HelloPath + "v1.0.0.zip"
	head := func(r *http.Request) { r.Method = "HEAD" }
	part := func(r *http.Request) { r.Header.Set("Range", "bytes=2-9") }
	for _, step := range []string{"download", "check", "store"} {
		rig.RunInBubble(t, step, func(t *testing.T) {
			g := rig.New(t, rig.NoLookAhead) // prefetch could ingest the zip early
			whole := string(g.Up.Artifact(rig.HelloV, artifact.Zip))
			g.Add("example.com/hello@v0.9.0\n-- go.mod --\nmodule example.com/hello\n")
			g.Want(rig.HelloPath+"v0.9.0.mod", 200, "")
			g.Want(rig.HelloPath+"v0.9.0.zip", 200, "")
			g.Want(rig.HelloPath+"v1.0.0.mod", 200, "")
			synctest.Wait()
			there, goOn := make(chan struct{}), make(chan struct{})
			g.Step = func(s string) {
				if s == step {
					close(there)
					<-goOn
				}
			}
			var readers sync.WaitGroup
			readers.Go(func() { wantWhole(t, g.Request(path), whole) })
			<-there
			for range 2 {
				g.Want("/cached-only"+path, 404, "")
				g.Want("/cached-only"+path, 404, "", head)
				g.Want("/cached-only"+path, 404, "", part)
				g.Want("/cached-only"+rig.HelloPath+"v1.0.0.info", 404, "")
				if a := g.Want("/cached-only"+rig.HelloPath+"list", 200, ""); a.Body != "v0.9.0\n" {
					t.Errorf("the list is %q", a.Body)
				}
			}
			readers.Go(func() { wantWhole(t, g.Request(path), whole) })
			readers.Go(func() {
				if a := g.Request(path, part); a.Status != 206 || a.Body != whole[2:10] {
					t.Errorf("a part = %d, %d bytes", a.Status, len(a.Body))
				}
			})
			readers.Go(func() {
				if a := g.Request(path, head); a.Status != 200 || a.Body != "" || a.Header.Get("Content-Length") != strconv.Itoa(len(whole)) {
					t.Errorf("HEAD = %d %v", a.Status, a.Header)
				}
			})
			g.WantInFlight(4)
			close(goOn)
			readers.Wait()
			wantWhole(t, g.Request("/cached-only"+path), whole)
			if a := g.Request("/cached-only" + rig.HelloPath + "list"); !strings.Contains(a.Body, "v1.0.0\n") {
				t.Errorf("the list is %q", a.Body)
			}
			if n := g.Up.Count(path); n != 1 {
				t.Errorf("the upstream was asked %d times", n)
			}
		})
	}
}

func wantWhole(t *testing.T, a rig.Response, whole string) {
	t.Helper()
	if a.Status != 200 || a.Body != whole {
		t.Errorf("%d, %d bytes, want 200, %d", a.Status, len(a.Body), len(whole))
	}
}
