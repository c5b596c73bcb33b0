package server

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/replicate/catalog"
)

// simSecret is the host of the private modules that need a token.
const simSecret = "secret.example"

func isSimSecret(m module.Version) bool { return strings.HasPrefix(m.Path, simSecret+"/") }

// simRuleKind is a kind of rule that an operator can set and lift.
type simRuleKind string

const (
	simToken   simRuleKind = "token"   // token add, token revoke
	simDenial  simRuleKind = "denial"  // policy apply, with and without a deny rule
	simRemoval simRuleKind = "removal" // remove, remove --undo
)

var simRuleKinds = []simRuleKind{simToken, simDenial, simRemoval}

// simRule is one token, denied version or removed version. It is set once, and lifted at most once.
// A command that fails may still take effect later, so nodes must obey only confirmed commands.
type simRule struct {
	kind    simRuleKind
	name    string         // of the token, or the reason in a refusal
	secret  string         // of a token
	version module.Version // the denied or removed version

	// The rest is guarded by simRules.mu.
	set     time.Time            // when a command confirmed the rule; zero: none did
	lifting bool                 // a command has tried to lift it
	lifted  time.Time            // when a command confirmed that the rule was lifted
	shown   map[string]time.Time // by node id: its first answer with the rule in force
	dropped map[string]time.Time // by node id: its first later answer without the rule
}

// simRules is an operator who changes tokens, the policy and removals through any node. It checks
// I14: a node that hears the leader obeys confirmed rules, and no node returns to older rules.
type simRules struct {
	sim    *sim
	rng    *rand.Rand             // of the goroutine that changes rules
	reader atomic.Pointer[string] // a token that is never revoked; nil: none is confirmed yet

	mu  sync.Mutex
	all []*simRule // guarded by mu
}

// run changes a rule every few seconds until stop is closed.
func (r *simRules) run(stop chan struct{}) {
	for r.sim.pause(time.Duration(r.rng.Int64N(int64(8*time.Second))), stop) {
		l := r.sim.nodes[r.rng.IntN(len(r.sim.nodes))].serving()
		kind := simRuleKinds[r.rng.IntN(len(simRuleKinds))]
		standing := r.find(func(rule *simRule) bool { return rule.kind == kind && !rule.set.IsZero() && rule.lifted.IsZero() })
		switch {
		case l == nil:
		case r.reader.Load() == nil:
			r.addReader(l)
		case r.rng.IntN(3) < len(standing):
			r.lift(l, standing[r.rng.IntN(len(standing))])
		default:
			r.add(l, kind)
		}
	}
}

// find returns the rules that match. It calls match with mu held.
func (r *simRules) find(match func(*simRule) bool) []*simRule {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.all), func(rule *simRule) bool { return !match(rule) })
}

func (r *simRules) list() []*simRule { return r.find(func(*simRule) bool { return true }) }

// of returns a copy of the rule that an operator has ever tried to set for m.
func (r *simRules) of(m module.Version) (rule simRule, ok bool) {
	r.find(func(found *simRule) bool {
		if found.version == m {
			rule, ok = *found, true
		}
		return false
	})
	return rule, ok
}

// mayErase reports whether a removal may have deleted k. Its next copy can have other bytes.
func (r *simRules) mayErase(k simKey) bool {
	rule, _ := r.of(k.Module)
	return rule.kind == simRemoval && k.Kind == artifact.Zip
}

// mayRefuse reports whether some node may refuse k, now or at an earlier time.
func (r *simRules) mayRefuse(k simKey) bool {
	_, ok := r.of(k.Module)
	return ok && k.Kind != artifact.Mod
}

// command sends an operator's request to a node, and reports whether the node confirms it.
func (r *simRules) command(l *simLife, what, path string, body any) bool {
	b, err := json.Marshal(body)
	if err != nil {
		panic(err)
	}
	ctx, cancel := context.WithTimeout(l.ctx, 10*time.Second)
	defer cancel()
	req := httptest.NewRequestWithContext(ctx, http.MethodPost, path, bytes.NewReader(b))
	req.Header.Set("Content-Type", "application/json")
	r.sim.trace.add("operator", "%s: %s", l.name, what)
	i := slices.IndexFunc(l.n.Routes(), func(r Route) bool { return r.Pattern == "POST "+path })
	_, err = api.Serve(l.n.Routes()[i].Endpoints(), api.Request{Request: req, Caller: &auth.Reader{Name: "operator", Admin: true}})
	r.sim.trace.add("operator", "%s: %s ends with %v", l.name, what, err)
	return err == nil && !l.dead.Load()
}

func (r *simRules) addToken(l *simLife, token catalog.Token) bool {
	q := api.TokenRequest{Name: token.Name, Hash: hex.EncodeToString(token.Hash[:]), Read: []string{simSecret}}
	q.Publish = []string{simUploaded}
	return r.command(l, "token add "+token.Name, "/v1/tokens", q)
}

// addReader tries to create the token of the ordinary clients.
func (r *simRules) addReader(l *simLife) {
	token := catalog.Token{Name: fmt.Sprintf("reader-%d", r.rng.Uint32())}
	if secret := token.NewSecret(); r.addToken(l, token) {
		r.reader.Store(&secret)
	}
}

// ensureReader creates the token of the ordinary clients if the faults have prevented that.
func (r *simRules) ensureReader() {
	r.sim.insist("adds a token", func() bool {
		if r.reader.Load() == nil {
			r.addReader(r.sim.nodes[0].serving())
		}
		return r.reader.Load() != nil
	})
}

// add tries to set a new rule. It returns the rule if the command confirms it, else nil.
func (r *simRules) add(l *simLife, kind simRuleKind) *simRule {
	token := catalog.Token{Name: fmt.Sprintf("%s-%03d", kind, len(r.list()))}
	rule := &simRule{kind: kind, name: token.Name, shown: map[string]time.Time{}, dropped: map[string]time.Time{}}
	if kind == simToken {
		rule.secret = token.NewSecret()
	} else {
		free := slices.DeleteFunc(r.sim.source.versions(), func(m module.Version) bool {
			_, ruled := r.of(m)
			return ruled || m == simProbed
		})
		if len(free) == 0 {
			return nil
		}
		rule.version = free[max(0, len(free)-1-r.rng.IntN(12))] // clients are fetching these
	}
	r.mu.Lock()
	r.all = append(r.all, rule)
	r.mu.Unlock()
	if kind == simToken && !r.addToken(l, token) || kind != simToken && !r.restrict(l, rule, false) {
		return nil
	}
	r.confirm(rule, &rule.set)
	return rule
}

// lift tries to revoke a token, or to allow a version again.
func (r *simRules) lift(l *simLife, rule *simRule) bool {
	r.mu.Lock()
	rule.lifting = true
	r.mu.Unlock()
	var ok bool
	if rule.kind == simToken {
		ok = r.command(l, "token revoke "+rule.name, "/v1/tokens/revoke", api.Revocation{Token: rule.name})
	} else {
		ok = r.restrict(l, rule, true)
	}
	if ok {
		r.confirm(rule, &rule.lifted)
	}
	return ok
}

func (r *simRules) confirm(rule *simRule, at *time.Time) {
	r.sim.check.count("confirmed " + string(rule.kind))
	r.mu.Lock()
	defer r.mu.Unlock()
	*at = time.Now()
}

// restrict sends the command that sets or lifts a denial or a removal.
func (r *simRules) restrict(l *simLife, rule *simRule, lift bool) bool {
	what := fmt.Sprintf("%s of %v, lifted: %v", rule.name, rule.version, lift)
	if rule.kind == simRemoval {
		q := api.Removal{Module: rule.version.Path, Version: rule.version.Version, Reason: rule.name, Undo: lift}
		return r.command(l, what, "/v1/removals", q)
	}
	var lines []string
	for _, d := range r.find(func(d *simRule) bool { return d.kind == simDenial && !d.lifting }) {
		lines = append(lines, fmt.Sprintf("{deny: %s, versions: %s, reason: %s}", d.version.Path, d.version.Version, d.name))
	}
	return r.command(l, what, "/v1/policy", api.PolicyRequest{Text: "rules: [" + strings.Join(lines, ", ") + "]"})
}

// simProbed is the private version with which tokens are tried. No rule refuses it.
var simProbed = module.Version{Path: simSecret + "/probed", Version: "v1.0.0"}

// probeAll tries one of the newer rules at some node, twice a second, until stop is closed.
func (r *simRules) probeAll(stop chan struct{}) {
	rng := rand.New(rand.NewPCG(r.sim.seed, 96))
	for r.sim.pause(500*time.Millisecond, stop) {
		l, all := r.sim.nodes[rng.IntN(len(r.sim.nodes))].serving(), r.list()
		if l != nil && len(all) > 0 {
			rule, kind := all[max(0, len(all)-1-rng.IntN(12))], []artifact.Kind{artifact.Info, artifact.Zip}[rng.IntN(2)]
			r.sim.clients.Go(func() { r.probe(l, rule, kind) })
		}
	}
}

// probe asks a node for an artifact that depends on a rule. It returns the status of the answer.
func (r *simRules) probe(l *simLife, rule *simRule, kind artifact.Kind) int {
	if rule.kind != simToken {
		return r.sim.get(5, l, simKey{rule.version, kind})
	}
	called, heard := time.Now(), r.sim.hearsLeader(l)
	a, ok := l.ask(simKey{simProbed, kind}.path(), "Authorization", "Bearer "+rule.secret)
	if !ok {
		return 0
	}
	r.sim.trace.add("c5", "%s with %s: %d %.200s", l.name, rule.name, a.status, a.reason())
	if refused := a.status == http.StatusUnauthorized || a.status == http.StatusTooManyRequests; refused || a.status == http.StatusOK {
		r.judge(l, rule, !refused, called, heard)
	}
	return a.status
}

// answered checks the answer for an artifact against the denial or removal of its version.
func (r *simRules) answered(l *simLife, k simKey, a answer, called time.Time, heard bool) {
	for _, rule := range r.find(func(rule *simRule) bool { return rule.version == k.Module }) {
		refused := a.status == http.StatusForbidden && bytes.Contains(a.body, []byte(rule.name))
		if k.Kind != artifact.Mod && (refused || a.status == http.StatusOK) {
			r.judge(l, rule, refused, called, heard)
		}
	}
}

// judge checks an answer that shows whether a rule is in force on a node. If heard is true, the
// node had heard the leader for simNotice when it was called.
func (r *simRules) judge(l *simLife, rule *simRule, inForce bool, called time.Time, heard bool) {
	id := l.n.replica.ID()
	before := func(t time.Time, by time.Duration) bool { return !t.IsZero() && called.Sub(t) > by }
	wrong, own := "", inForce && l.has(rule)
	r.mu.Lock()
	switch {
	case inForce && heard && before(rule.lifted, simNotice):
		wrong = fmt.Sprintf("hears the leader, and still applies %s, %v after it was lifted", rule.name, called.Sub(rule.lifted))
	case own && before(rule.dropped[id], 0):
		wrong = fmt.Sprintf("applies %s again", rule.name)
	case own && rule.shown[id].IsZero():
		rule.shown[id] = time.Now()
	case inForce:
	case !rule.lifting && heard && before(rule.set, simNotice):
		wrong = fmt.Sprintf("hears the leader, and ignores %s, %v after it was set", rule.name, called.Sub(rule.set))
	case !rule.lifting && before(rule.shown[id], 0):
		wrong = "has forgotten " + rule.name
	case before(rule.shown[id], 0) && rule.dropped[id].IsZero():
		rule.dropped[id] = time.Now()
	}
	r.mu.Unlock()
	if heard {
		r.sim.check.count("rules judged")
	}
	if wrong != "" {
		r.sim.check.violated("I14: %s %s", l.name, wrong)
	}
}

// has reports whether a rule is in the node's own catalog. A refusal alone does not show that,
// because it can come from the node that was asked to fetch.
func (l *simLife) has(rule *simRule) bool {
	stored := l.n.replica.Retention
	switch rule.kind {
	case simToken:
		_, err := l.n.replica.Catalog.TokenOf(l.ctx, rule.secret)
		return err == nil
	case simDenial:
		policy, _ := l.n.replica.Policies.Policy(l.ctx, 0)
		return strings.Contains(policy.Text, rule.name)
	}
	return errors.Is(stored.CheckRemoved(l.ctx, rule.version), artifact.ErrPolicy)
}

// checkHealed checks that a healthy cluster has lost no confirmed rule, and refuses a client
// without a token.
func (r *simRules) checkHealed() {
	for _, n := range r.sim.nodes {
		l := n.serving()
		if a, _ := l.ask(simKey{simProbed, artifact.Zip}.path(), "Authorization", ""); a.status != http.StatusUnauthorized {
			r.sim.check.violated("I14: %s answers %d for a private module without a token", l.name, a.status)
		}
		for _, rule := range r.find(func(rule *simRule) bool { return !rule.set.IsZero() && !rule.lifting || !rule.lifted.IsZero() }) {
			want := []int{http.StatusOK}
			switch {
			case rule.kind == simToken && rule.lifting:
				want = []int{http.StatusUnauthorized, http.StatusTooManyRequests}
			case rule.kind != simToken && !rule.lifting:
				want = []int{http.StatusForbidden}
			}
			if got := r.probe(l, rule, artifact.Zip); !slices.Contains(want, got) {
				r.sim.check.violated("I14: %s answers %d for %s (lifted: %v) in a whole cluster, want %v", l.name, got, rule.name, rule.lifting, want)
			}
		}
	}
}

// behindOnRules breaks the disk of one node of a healthy cluster. It then revokes a token, denies a
// version and removes another. Random faults seldom leave a node in that state for long enough.
func (s *sim) behindOnRules() {
	victim, r := s.anyNode(), &s.rules
	other := s.nodes[(victim.number+1)%len(s.nodes)].serving()
	var token *simRule
	s.insist("adds a token", func() bool { token = r.add(other, simToken); return token != nil })
	if token == nil {
		return
	}
	s.sleep(time.Second)
	r.probe(victim.serving(), token, artifact.Zip) // the node remembers a token that it has accepted
	s.breakLog(victim, simLogFaults[s.rng.IntN(len(simLogFaults))], time.Hour)
	for _, kind := range simRuleKinds {
		s.insist("changes a "+string(kind), func() bool {
			if kind != simToken {
				return r.add(other, kind) != nil
			}
			return r.lift(other, token) || !other.has(token)
		})
	}
	s.office.Store(nil) // count simNotice from the last change
	for end := time.Now().Add(simSettle); !s.hearsLeader(victim.serving()) && time.Now().Before(end) && !s.broken(); {
		s.sleep(time.Second)
		s.noteLeader()
	}
	all := r.list()
	for _, n := range s.nodes {
		if l := n.serving(); l != nil {
			s.checkHealth(l)
			for _, rule := range all[slices.Index(all, token):] {
				r.probe(l, rule, artifact.Info)
				r.probe(l, rule, artifact.Zip)
			}
		}
	}
	s.settle()
}

// insist repeats an operator's command until it succeeds. The cluster has a quorum.
func (s *sim) insist(what string, command func() bool) {
	for end := time.Now().Add(simSettle); !s.broken() && !command(); s.sleep(time.Second) {
		if time.Now().After(end) {
			s.check.violated("I8: for %v, a cluster with a quorum fails an operator who %s", simSettle, what)
		}
	}
}
