package server

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// simUploaded is the host of the uploaded modules, and simUploadEntry their private entry.
const (
	simUploaded    = "sdk.example"
	simUploadEntry = "{match: " + simUploaded + ", uploads: true, read: anyone}"
)

func uploadedZip(m module.Version, content string) []byte {
	return mirrortest.Zip(m, map[string]string{"go.mod": "module " + m.Path + "\n", "sub/a.go": "package a // " + content})
}

// put sends an upload. The status is 0 if the node dies first.
func (l *simLife) put(path, token string, body io.Reader, edits ...func(*http.Request)) answer {
	ctx, cancel := context.WithTimeout(l.ctx, 2*time.Minute)
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, http.MethodPut, "https://"+l.node.ip+path, body)
	r.SetBasicAuth("ci", token)
	for _, edit := range edits {
		edit(r)
	}

	w := httptest.NewRecorder()
	l.n.port.ServeHTTP(w, r)
	if l.dead.Load() {
		return answer{}
	}
	return answer{w.Code, w.Header(), w.Body.Bytes(), false}
}

// simUploads is two publishers who race with different contents. It checks I19: at most one of them
// gets 201, and from then on no node denies the version or serves other content.
type simUploads struct {
	sim *sim
	won sync.Map // the acknowledged zip of each module.Version

	tried []module.Version // owned by run until it returns
}

func (u *simUploads) run(stop chan struct{}) {
	s := u.sim
	rng := rand.New(rand.NewPCG(s.seed, 95))
	for i := 0; s.pause(8*time.Second, stop); i++ {
		m := module.Version{Path: simUploaded + "/m", Version: fmt.Sprintf("v1.%d.0", i)}
		u.tried = append(u.tried, m)
		for _, content := range []string{"first", "second"} {
			l, token := s.nodes[rng.IntN(len(s.nodes))].serving(), s.rules.reader.Load()
			if l != nil && token != nil {
				s.clients.Go(func() { u.publish(l, *token, m, uploadedZip(m, content)) })
			}
		}
	}
}

func (u *simUploads) publish(l *simLife, token string, m module.Version, zip []byte) {
	a := l.put("/upload", token, bytes.NewReader(zip))
	u.sim.check.count(fmt.Sprint("upload ", a.status))
	u.sim.trace.add("publisher", "%s %v: %d %.200s", l.name, m, a.status, a.body)
	if a.status != http.StatusCreated {
		return
	}

	if _, twice := u.won.LoadOrStore(m, zip); twice {
		u.sim.check.violated("I19: two contents of %v got 201", m)
	}
	u.checkServed(m, zip, false)
}

func (u *simUploads) checkServed(m module.Version, zip []byte, healed bool) {
	for _, n := range u.sim.nodes {
		l := n.serving()
		if l == nil {
			continue
		}

		a, alive := l.ask(simKey{m, artifact.Zip}.path())
		isOutage := !alive || a.aborted || a.status >= http.StatusInternalServerError
		if !bytes.Equal(a.body, zip) && (healed || !isOutage) {
			u.sim.check.violated("I19: %s answers %d %.200q for %v, want the uploaded zip", l.name, a.status, a.body, m)
		}
	}
}

func (u *simUploads) checkHealed() {
	for m, zip := range u.won.Range {
		u.checkServed(m.(module.Version), zip.([]byte), true)
	}
}
