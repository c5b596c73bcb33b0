package server

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// client sends random requests to random nodes.
func (s *sim) client(number int, stop chan struct{}) {
	rng := rand.New(rand.NewPCG(s.seed, uint64(100+number)))
	for s.pause(time.Duration(rng.Int64N(int64(800*time.Millisecond))), stop) {
		l := s.nodes[rng.IntN(len(s.nodes))].serving()
		all := s.source.versions()
		m := all[rng.IntN(len(all))]
		if rng.IntN(3) > 0 { // new versions get most requests
			m = all[max(0, len(all)-1-rng.IntN(8))]
		}
		what := rng.IntN(12)
		if l == nil {
			continue
		}
		switch {
		case what < 2 && !isSimSecret(m):
			s.lookup(number, l, m)
		case what < 3:
			s.list(number, l, m)
		case what < 4:
			s.crowd(number, simKey{all[max(0, len(all)-1-rng.IntN(3))], artifact.Zip})
		default:
			s.get(number, l, simKey{m, []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip}[what%3]})
		}
	}
}

// get asks a node for an artifact and checks the answer. It returns the status, or 0 if the node
// died.
func (s *sim) get(number int, l *simLife, k simKey) int {
	called, heard := time.Now(), s.hearsLeader(l)
	a, ok := l.ask(k.path())
	if !ok {
		return 0
	}
	s.check.artifactAnswer(number, l, k, a, called)
	s.rules.answered(l, k, a, called, heard)
	if !s.rules.mayRefuse(k) {
		s.worked.answered(l, k.path(), a, called, l.stores(k))
	}
	return a.status
}

// stores reports whether the node has an artifact in its catalog, or durably as a blob.
func (l *simLife) stores(k simKey) bool {
	man, err := l.n.replica.Catalog.Manifest(l.ctx, k.Module)
	ref := man.Ref(k.Kind)
	inline := !k.Kind.IsBlob(ref.Size)
	return err == nil && !ref.IsZero() && (inline || l.mount.d.holds(ref.Digest))
}

// crowd sends the same request to all nodes at once. Nodes that are cut off each fetch for
// themselves.
func (s *sim) crowd(number int, k simKey) {
	var all sync.WaitGroup
	for i, n := range s.nodes {
		if l := n.serving(); l != nil {
			all.Go(func() { s.get(10*number+i, l, k) })
		}
	}
	all.Wait()
}

func (s *sim) lookup(number int, l *simLife, m module.Version) {
	p, err := module.EscapePath(m.Path)
	if err != nil {
		panic(err)
	}
	path, called := fmt.Sprintf("/sumdb/%s/lookup/%s@%s", simDatabase, p, m.Version), time.Now()
	stored := l.stores(simKey{m, artifact.Mod})
	if a, ok := l.ask(path); ok && !a.aborted {
		s.check.sumAnswer(number, l, m, a)
		s.worked.answered(l, path, a, called, stored)
	}
}

func (s *sim) list(number int, l *simLife, m module.Version) {
	path, called := "/"+m.Path+"/@v/list", time.Now()
	stored := l.stores(simKey{m, artifact.Mod})
	if a, ok := l.ask(path); ok {
		s.worked.answered(l, path, a, called, stored)
		s.check.count(fmt.Sprintf("list %d", a.status))
		s.trace.add(fmt.Sprintf("c%d", number), "%s list %s: %d %.100q", l.name, m.Path, a.status, a.body)
	}
}
