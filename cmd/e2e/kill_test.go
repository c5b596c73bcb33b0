//go:build long

package e2e

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// killWork is the load on a mirror that is killed: all artifacts of distinct modules, in the go
// command's order.
type killWork struct {
	mu       sync.Mutex
	answered map[string]string // path → the whole body of a 200; guarded by mu
	cut      int               // requests without a whole answer
	wrong    []string          // other answers
	done     chan struct{}     // one for each whole answer
}

// A single node gets SIGKILL at random moments during many fetches. After each restart, every
// artifact that was served has the same bytes. Any other is complete or absent, and no partial file
// is left. At the end, fsck finds no problem.
func TestKilledAtAnyMoment(t *testing.T) {
	t.Parallel()
	const rounds, perRound, clients = 12, 8, 4
	r := rand.New(rand.NewPCG(1, 0))
	s := harness.NewSite(t)
	s.AddTestModules()
	w := &killWork{answered: make(map[string]string)}
	truth := make(map[string]string) // path → the upstream's body
	var all []module.Version
	drafts := 0
	p := s.Start()
	for round := range rounds {
		var ms []module.Version
		for i := range perRound {
			ms = append(ms, s.AddRandom(r, fmt.Sprintf("example.com/round%d/m%d", round, i)))
		}
		all = append(all, ms...)
		for _, m := range ms {
			for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
				truth[harness.ArtifactPath(m, k)] = string(s.Upstream.Artifact(m, k))
			}
		}
		after, delay := r.IntN(perRound*4), time.Duration(r.Int64N(int64(4*time.Millisecond)))
		w.run(p, ms, clients, after, delay)

		left, _ := filepath.Glob(filepath.Join(s.Data, "tmp", "*"))
		drafts += len(left)
		p = s.Start()
		if left, err := filepath.Glob(filepath.Join(s.Data, "tmp", "*")); err != nil || len(left) > 0 {
			t.Errorf("round %d: left over in tmp: %v, %v", round, left, err)
		}
		w.check(s, p, "/cached-only", ms, truth)
		for _, text := range w.wrong {
			t.Error(text)
		}
		if t.Failed() {
			t.Fatalf("round %d: killed %v after %d answers", round, delay, after)
		}
	}
	t.Logf("%d answers, %d requests cut, %d drafts found", len(w.answered), w.cut, drafts)
	if w.cut == 0 {
		t.Error("no request was under way when the mirror was killed")
	}

	p.Kill()
	p = s.Start("--offline")
	w.check(s, p, "", all, truth)
	s.MustStop(p)
	s.WantCleanFsck()
}

// run requests all artifacts of ms. After the given number of answers and a delay, it kills the
// node.
func (w *killWork) run(p *harness.Process, ms []module.Version, clients, after int, delay time.Duration) {
	w.done = make(chan struct{}, len(ms)*4)
	queue := make(chan module.Version, len(ms))
	for _, m := range ms {
		queue <- m
	}
	close(queue)
	var wg sync.WaitGroup
	for range clients {
		wg.Go(func() {
			for m := range queue {
				for _, path := range []string{harness.ArtifactPath(m, artifact.Info), harness.ArtifactPath(m, artifact.Mod), lookupPath(m), harness.ArtifactPath(m, artifact.Zip)} {
					w.ask(p, path)
				}
			}
		})
	}
	for range after {
		<-w.done
	}
	time.Sleep(delay) // a random delay, not a wait for a condition
	p.Kill()
	wg.Wait()
}

// ask records a complete answer. Any status but 200 is an error, unless the node is dead.
func (w *killWork) ask(p *harness.Process, path string) {
	code, body, err := harness.Fetch(p.URL + path)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.cut++
	} else if code != 200 {
		w.wrong = append(w.wrong, fmt.Sprintf("GET %s: %d %s", path, code, body))
	} else {
		w.answered[path] = string(body)
	}
	w.done <- struct{}{} // the buffer is large enough
}

// check compares the node's artifacts of ms with its earlier answers and with the upstream.
func (w *killWork) check(s *harness.Site, p *harness.Process, prefix string, ms []module.Version, truth map[string]string) {
	t := s.T
	t.Helper()
	for _, m := range ms {
		held, hasZip := false, false
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			path := harness.ArtifactPath(m, k)
			before, acknowledged := w.answered[path]
			code, body := s.Get(p, prefix+path)
			held = held || code == 200
			hasZip = k == artifact.Zip && code == 200

			// A prefetch can store a go.mod before its info. Offline, the node then derives the info.
			isDerived := k == artifact.Info && body == `{"Version":"`+m.Version+`"}`
			switch {
			case code == 200 && body != truth[path] && (acknowledged || !isDerived):
				t.Errorf("GET %s: %d bytes that are not the %d of the upstream", path, len(body), len(truth[path]))
			case acknowledged && (code != 200 || body != before):
				t.Errorf("GET %s: %d, but it was answered before: lost or changed", path, code)
			case code != 200 && code != 404:
				t.Errorf("GET %s: %d %s", path, code, body)
			}
		}
		if !held {
			continue
		}
		// Every served version can be verified, and is listed if it has its zip.
		code, body := s.Get(p, prefix+lookupPath(m))
		if code != 200 || !strings.Contains(body, "\n"+m.Path+" "+m.Version+" h1:") {
			t.Errorf("lookup of %s: %d %s", m, code, body)
		}
		if before, ok := w.answered[lookupPath(m)]; ok && record(before) != record(body) {
			t.Errorf("lookup of %s: %q, before it was %q", m, record(body), record(before))
		}
		if !hasZip {
			continue
		}
		if code, body := s.Get(p, prefix+"/"+m.Path+"/@v/list"); code != 200 || body != m.Version+"\n" {
			t.Errorf("list of %s: %d %q", m.Path, code, body)
		}
	}
}

// record returns the part of a lookup's answer that never changes.
func record(lookup string) string {
	text, _, _ := strings.Cut(lookup, "\n\n")
	return text
}
