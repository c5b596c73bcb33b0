package server

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/sumdb/sumdbtest"
)

// Limits of I18.
const (
	simShortFault = 30 * time.Second
	simLongFault  = 100 * time.Second
	simCalm       = 20 * time.Second // between two faults, so that no node takes them for one
	simAtOnce     = 500 * time.Millisecond
	simListWait   = 4 * time.Second // until an older list stands in
	simPassingTTL = 5 * time.Second // --list-ttl
)

// simPassing is a cluster with the default time limits, whose faults all pass.
type simPassing struct {
	*sim
	spoiler   *simSpoiler
	databases map[string]string // GOSUMDB keys by name
	stored    module.Version    // every node has it
	published int
}

func newSimPassing(s *sim, voters int) *simPassing {
	p := &simPassing{sim: s, databases: map[string]string{simDatabase: s.source.main.Key()}}
	p.spoiler = &simSpoiler{source: s.source, trace: s.trace, rng: rand.New(rand.NewPCG(s.seed, 96)),
		ended: make(chan struct{}), spoiled: map[string]simHiccup{}, lastFails: map[simCaller]bool{}}
	s.source.http.Handler = p.spoiler

	s.voters, s.retryFor, s.defaultLimits = voters, retry.DefaultWindow, true
	s.nodes = s.nodes[:s.voters]
	for _, n := range s.nodes {
		n.role = config.RoleVoter
		n.private = privateOf(fmt.Sprintf(`[{match: %s, upstream: %q}]`, simSecret, "http://"+simUpstream))
		n.extra = []string{"--list-ttl", simPassingTTL.String()}
	}

	if s.voters > 1 {
		if own := newSimOwn(s); own != nil {
			p.databases[own.name] = own.gosumdb
		}
	}
	return p
}

// newVersion publishes the first version of a module. Every fourth one is private.
func (p *simPassing) newVersion() module.Version {
	p.published++
	m := module.Version{Path: simModule(p.published), Version: "v1.0.0"}
	p.publish(p.rng, m.Path, m.Version)
	return m
}

func (p *simPassing) storeOne() {
	p.stored = p.newVersion()
	for _, n := range p.nodes {
		if err := n.serving().goGet(p.stored.Path, p.databases); err != nil {
			p.check.violated("I8: go get through %s in a whole cluster: %v", n.name, err)
		}
	}
}

// get sends one request of a build.
func (p *simPassing) get(l *simLife, path string) (body []byte, took time.Duration, err error) {
	begin := time.Now()
	a, _ := l.ask(path)
	took = time.Since(begin)
	p.trace.add("go", "%s %s: %d after %v %.200s", l.name, path, a.status, took, a.reason())

	if a.status != http.StatusOK || a.aborted {
		return nil, took, fmt.Errorf("%s: %d after %v: %s", path, a.status, took, a.reason())
	}
	return a.body, took, nil
}

// download sends the requests of "go mod download" for m, with an empty module cache.
func (p *simPassing) download(l *simLife, m module.Version) error {
	get := func(path string) ([]byte, error) {
		body, _, err := p.get(l, path)
		return body, err
	}

	for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		k := simKey{m, kind}
		if body, err := get(k.path()); err != nil {
			return err
		} else if !p.check.isGenuine(k, body) {
			return fmt.Errorf("%v is wrong", k)
		}
	}

	for name, key := range p.databases {
		if name == simDatabase && isSimSecret(m) {
			continue
		}
		client := sumdbtest.Client{Key: key}
		client.Get = func(path string) ([]byte, error) { return get("/sumdb/" + name + path) }
		if _, err := client.Lookup(m); err != nil {
			return err
		}
	}
	return nil
}

// simBuilds is how many builds begin during a fault.
const simBuilds = 4

// during runs fault, which takes some time. Meanwhile, builds of new modules must pass through the
// nodes in through, and stored answers must not wait.
func (p *simPassing) during(name string, lasts time.Duration, through []*simNode, fault func()) {
	p.trace.add("sim", "FAULT: %s for %v", name, lasts)

	var clients sync.WaitGroup
	for i := range simBuilds {
		m, l := p.newVersion(), through[p.rng.IntN(len(through))].serving()
		delay := time.Millisecond + time.Duration(min(i, 1))*time.Duration(p.rng.Int64N(int64(lasts)))
		byName := p.rng.IntN(2) == 0

		clients.Go(func() {
			p.sleep(delay)
			build := func() error { return p.download(l, m) }
			if byName {
				build = func() error { return l.goGet(m.Path, p.databases) }
			}
			if err := build(); err != nil {
				p.check.violated("I18: %s for %v fails a build through %s that began after %v: %v", name, lasts, l.name, delay, err)
			}
			p.check.count("builds")
		})
	}

	clients.Go(func() { p.askForStored(name, lasts, through) })
	fault()
	clients.Wait()
}

// askForStored checks for some time that stored answers do not wait. A source that stalls may only
// be slow, so one list at each node may wait for it.
func (p *simPassing) askForStored(fault string, lasts time.Duration, through []*simNode) {
	limits := map[string]time.Duration{
		simKey{p.stored, artifact.Zip}.path():                    simAtOnce,
		simKey{p.stored, artifact.Info}.path():                   simAtOnce,
		"/sumdb/" + simDatabase + "/lookup/" + p.stored.String(): simAtOnce,
		"/" + p.stored.Path + "/@v/list":                         simListWait,
	}

	stalls := strings.Contains(fault, string(simStalledHeader)) || strings.Contains(fault, string(simStalledBody))
	hasWaited := map[string]bool{}

	for i, end := 0, time.Now().Add(lasts); p.pause(3*time.Second, nil) && time.Now().Before(end); i++ {
		l := through[i%len(through)].serving()
		for path, limit := range limits {
			_, took, err := p.get(l, path)
			if took > limit && limit == simListWait && stalls && !hasWaited[l.name] {
				hasWaited[l.name], limit = true, 14*time.Second
			}
			if err != nil || took > limit {
				p.check.violated("I18: during %s, the stored %s takes %v through %s: %v", fault, path, took, l.name, err)
			}
		}
	}
}
