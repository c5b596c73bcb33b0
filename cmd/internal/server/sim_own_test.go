package server

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/sumdb/own"
	"modmirror/sumdb/sumdbtest"
)

// simName is a name of the own checksum database, with its key and its auditor.
type simName struct {
	*simAuditor
	name     string
	gosumdb  string
	pristine []byte // the key file before any cluster has used it
}

// newName creates a key that all witnesses trust. cluster may be empty.
func (s *sim) newName(name, cluster string, cosigners int, report func(string, ...any)) *simName {
	key, err := own.CreateKey(name, filepath.Join(s.dir, name), cluster)
	if err != nil {
		panic(err)
	}
	file, err := os.ReadFile(key.File)
	if err := errors.Join(err, os.Remove(key.File)); err != nil {
		panic(err)
	}
	var witnesses []string
	for _, w := range s.source.witnesses {
		w.Trust(key.Verifier)
		witnesses = append(witnesses, w.Key())
	}
	return &simName{newSimAuditor(key.Verifier, witnesses, cosigners, report), name, key.Verifier, file}
}

// keyDir has the key files of a machine. It is not on the disk of the data directory.
func (n *simNode) keyDir() string { return filepath.Join(n.sim.dir, n.name+".keys") }

func (n *simNode) keyFile(k *simName) string { return filepath.Join(n.keyDir(), k.name+".key") }

// installKey gives the machine a key file for its next start.
func (n *simNode) installKey(k *simName, file []byte) {
	if err := errors.Join(os.MkdirAll(n.keyDir(), 0o700), os.WriteFile(n.keyFile(k), file, 0o600)); err != nil {
		panic(err)
	}
}

// ownArgs returns the flags for the installed keys and the cluster's witnesses.
func (n *simNode) ownArgs() (args []string) {
	files, _ := filepath.Glob(filepath.Join(n.keyDir(), "*.key")) // the pattern is valid
	if files == nil {
		return nil
	}
	for _, i := range n.sim.witnesses {
		args = append(args, "--own-sumdb-witness", fmt.Sprintf("%s http://%s%s", n.sim.source.witnesses[i].Key(), simUpstream, simWitnessPath(i)))
	}
	return append(args, "--own-sumdb-key-file", strings.Join(files, ","))
}

// audited returns the node as an auditor sees it. The auditor's requests have these headers.
func (l *simLife) audited(header ...string) simAuditedNode {
	return simAuditedNode{l.name, func(path string) (int, []byte) {
		a, ok := l.ask(path, header...)
		if !ok || a.aborted { // a node that lacks a revocation aborts its private responses
			return 0, nil
		}
		if a.status != http.StatusOK {
			l.node.sim.trace.add("auditor", "%s %s: %d %.300s", l.name, path, a.status, a.body)
		}
		return a.status, a.body
	}}
}

// tagPrivate publishes the private version with this number. Publishing it with different content
// moves its tag.
func (s *simSource) tagPrivate(number, content int) module.Version {
	return s.up.Add(fmt.Sprintf("corp.example/p@v1.%d.0\n-- go.mod --\nmodule corp.example/p\n-- p.go --\npackage p%d\n", number, content))
}

// simOwn is the own checksum database in a seeded simulation. It checks I13.
type simOwn struct {
	*simName
	sim     *sim
	rng     *rand.Rand
	private []module.Version // the private versions that the auditor requested
}

// newSimOwn installs a key on the machines. It returns nil for every fourth seed, which runs
// without one.
func newSimOwn(s *sim) *simOwn {
	if s.seed%4 == 0 {
		return nil
	}
	o := &simOwn{sim: s, rng: rand.New(rand.NewPCG(s.seed, 98))}
	cosigners := 0
	if s.seed%4 == 1 {
		s.witnesses, cosigners = []int{0, 1, 2}, 2
	}
	o.simName = s.newName("sum.corp.example", "", cosigners, func(format string, args ...any) { s.check.violated("I13: "+format, args...) })
	holders := o.rng.Perm(len(s.nodes))[:[]int{1, len(s.nodes), 2}[s.seed%3]]
	for i, n := range s.nodes {
		if slices.Contains(holders, i) {
			n.installKey(o.simName, o.pristine)
			s.trace.add(n.name, "has the key of %s, with %d witnesses", o.name, len(s.witnesses))
		}
	}
	return o
}

// audit asks all nodes for their heads, and two at once for a version, until stop is closed.
// Witnesses fail, and private tags move.
func (o *simOwn) audit(stop chan struct{}) {
	s := o.sim
	for round := 0; !s.broken(); round++ {
		select {
		case <-time.After(2 * time.Second):
		case <-stop:
			return
		}
		s.source.witnesses[o.rng.IntN(3)].SetDown(o.rng.IntN(5) == 0)
		all := s.source.versions()
		m := all[len(all)-1-o.rng.IntN(4)]
		if round%8 == 0 {
			m = s.source.tagPrivate(round/24, round)
			o.private = append(o.private, m)
		}
		for place, i := range o.rng.Perm(len(s.nodes)) {
			if l := s.nodes[i].serving(); l != nil {
				s.clients.Go(func() {
					if o.poll(l.audited()) >= 0 && place < 2 && round%2 == 0 {
						status, _ := o.lookup(l.audited(), m.String())
						s.check.count(fmt.Sprintf("own lookup %d", status))
					}
				})
			}
		}
	}
}

// checkHealed checks that a healed cluster signs new versions, and that its log has one record for
// each version and nothing else.
func (o *simOwn) checkHealed() {
	if o == nil {
		return
	}
	s := o.sim
	for _, w := range s.source.witnesses {
		w.SetDown(false)
	}
	s.publish(o.rng, "example.com/last", "v1.0.0")
	public := s.source.versions()
	fresh := []module.Version{public[len(public)-1], s.source.tagPrivate(1000, 0)}
	for end := time.Now().Add(simSettle); !s.broken(); s.sleep(time.Second) {
		why := o.lacksOn(s.nodes, fresh)
		if why == "" {
			break
		}
		if s.operate(); time.Now().After(end) {
			o.report("%v after everything was healed: %s", simSettle, why)
		}
	}
	if s.broken() {
		return
	}
	for i, m := range slices.Concat(public, o.private) {
		l := s.nodes[i%len(s.nodes)].serving()
		_, missing := l.n.replica.Catalog.Manifest(l.ctx, m)
		status, body := o.lookup(l.audited("Disable-Module-Fetch", "true"), m.String())
		zip, mod := s.source.up.Sums(m)
		if status != http.StatusOK && missing == nil || status == http.StatusOK && i < len(public) && !strings.Contains(body, sumdbtest.Text(m, zip, mod)) {
			o.report("%s answers for %v: %d %s", l.name, m, status, body)
		}
	}
	if unseen := o.finish(); unseen != 0 {
		o.report("%d records of the log are not the answer for any version", unseen)
	}
	for _, w := range s.source.witnesses {
		if shown := w.Contradictions(); shown != nil {
			o.report("%s: a witness was shown %q", simForked, shown)
		}
	}
}

// lacksOn returns "" if every node proves these versions, has a head of its whole log, and reports
// no problem.
func (k *simName) lacksOn(nodes []*simNode, versions []module.Version) string {
	for _, n := range nodes {
		l := n.serving()
		if l == nil {
			return n.name + " does not serve"
		}
		for _, m := range versions {
			if status, body := k.lookup(l.audited(), m.String()); status != http.StatusOK {
				return fmt.Sprintf("%s answers for %v: %d %s", n.name, m, status, body)
			}
		}
		if st, name := k.statusOn(l); st.Behind > 0 || k.poll(l.audited()) != st.Records || name.State != "active" || name.Problem != "" {
			return fmt.Sprintf("%s has the status %+v", n.name, st)
		}
	}
	return ""
}

// statusOn returns a node's status of the database and of this name. Unknown values are zero.
func (k *simName) statusOn(l *simLife) (own.Status, own.NameStatus) {
	st, err := l.n.ownSumDB.DB.Status(l.ctx)
	if err != nil || st == nil {
		return own.Status{}, own.NameStatus{}
	}
	for _, name := range st.Names {
		if name.Name == k.name {
			return *st, name
		}
	}
	return *st, own.NameStatus{}
}
