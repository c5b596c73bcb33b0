package server

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/sumdbtest"
)

// simWorked checks I16 during the random faults: a node that has answered a request from its own
// disk answers it again, whatever has happened to the quorum, the upstream or the database.
type simWorked struct {
	mu    sync.Mutex
	since map[[2]string]time.Time // guarded by mu; by node id and URL path
}

// lacksRetractions reports whether a list request fails because it needs the go.mod of a version
// that a rule hides. That is intended only while the node offers no stored zip of the module.
func (l *simLife) lacksRetractions(path string, a answer) bool {
	modulePath, isList := strings.CutSuffix(strings.TrimPrefix(path, "/"), "/@v/list")
	if !isList || a.status != http.StatusServiceUnavailable || !bytes.Contains(a.body, []byte(" mod: ")) {
		return false
	}
	stored, _ := l.ask("/cached-only" + path)
	versions := strings.Fields(string(stored.body))
	return !slices.ContainsFunc(versions, func(v string) bool {
		man, err := l.n.replica.Catalog.Manifest(l.ctx, module.Version{Path: modulePath, Version: v})
		return err == nil && !man.Zip.IsZero()
	})
}

// answered checks the answer for a URL path. If stored is true, the node has it on its own disk.
func (w *simWorked) answered(l *simLife, path string, a answer, called time.Time, stored bool) {
	s, key := l.node.sim, [2]string{l.n.replica.ID(), path}
	w.mu.Lock()
	since, worked := w.since[key]
	if !worked && stored && a.status == http.StatusOK && a.header.Get("Modmirror-Committed") != "false" {
		w.since[key] = time.Now()
	}
	w.mu.Unlock()
	switch {
	case !worked || !called.After(since):
	case a.status == http.StatusOK && !a.aborted:
		s.check.count("worked again")
	case l.ctx.Err() != nil || l.n.mirror.Draining() || l.node.rotted.Load():
	case a.status == http.StatusServiceUnavailable && bytes.Contains(a.body, []byte("has not applied")) && !s.alone(l):
		s.check.count("lacks rules")
	case a.status == http.StatusServiceUnavailable && l.node.hasCache() && strings.HasSuffix(path, ".zip"):
		s.check.count("not cached")
	case l.lacksRetractions(path, a):
		s.check.count("lacks retractions")
	default:
		s.check.violated("I16: %s served %s %v ago, and answers %d %.300s", l.name, path, called.Sub(since), a.status, a.reason())
	}
}

// simOutages are the things that a cluster can lose in the last part of a seed.
var simOutages = []struct {
	name  string
	begin func(s *sim)
}{
	{"the upstream", func(s *sim) {
		stalls := s.rng.IntN(2) == 0
		s.source.set(func() { s.source.down, s.source.stalls = true, map[bool]float64{true: 1}[stalls] })
	}},
	{"the checksum database", func(s *sim) { s.source.main.Lie(sumdbtest.Lies{Down: true}) }},
	{"the quorum", func(s *sim) {
		survivor := s.anyNode()
		for _, n := range s.nodes {
			if n != survivor {
				n.fail(true)
			}
		}
	}},
}

// outage checks I16 for complete commands. They first run in a healthy cluster. They must then
// succeed through any node during an outage, before and after the cached lists have expired.
func (s *sim) outage(databases map[string]string) {
	paths := s.someModules(4)
	goGet := func(when string) {
		s.eachModule(paths, func(l *simLife, path string) {
			if err := l.goGet(path, databases); err != nil {
				s.check.violated("I16: go get %s@latest through %s %s: %v", path, l.name, when, err)
			}
		})
	}
	goGet("in a whole cluster")
	upgrades := s.seed%5%2 == 0 // by the seed, so that few seeds cover many combinations
	if upgrades {
		s.listUpgrades(paths)
	}
	if s.awaitWhole(simSettle); s.broken() {
		return
	}
	var lost []string
	for i, set := 0, 1+s.seed%(1<<len(simOutages)-1); i < len(simOutages); i++ {
		if set&(1<<i) != 0 {
			lost = append(lost, simOutages[i].name)
			s.trace.add("sim", "FAULT: loses %s", simOutages[i].name)
			simOutages[i].begin(s)
		}
	}
	without := "without " + strings.Join(lost, " and ")
	if !upgrades { // otherwise a cached list offers the upgrade, as no node knows of the outage yet
		goGet(without)
	}
	s.sleep(simListTTL + time.Second)
	goGet("after some time " + without)
}

// someModules returns the paths of at most n modules whose newest version no rule refuses.
func (s *sim) someModules(n int) (paths []string) {
	seen := map[string]bool{}
	for _, m := range slices.Backward(s.source.versions()) {
		if !seen[m.Path] && !s.rules.mayRefuse(simKey{m, artifact.Zip}) {
			paths = append(paths, m.Path)
		}
		seen[m.Path] = true
	}
	return paths[:min(len(paths), n)]
}

// eachModule calls f for all paths at once, each with some node that serves.
func (s *sim) eachModule(paths []string, f func(l *simLife, path string)) {
	serving := slices.DeleteFunc(slices.Clone(s.nodes), func(n *simNode) bool { return n.serving() == nil })
	var all sync.WaitGroup
	for _, path := range paths {
		l := serving[s.rng.IntN(len(serving))].serving()
		all.Go(func() { f(l, path) })
	}
	all.Wait()
}

// listUpgrades publishes a newer version of each module, and sends the requests of "go list -m -u".
// They make the version known to the cluster, and do not fetch its zip.
func (s *sim) listUpgrades(paths []string) {
	for _, path := range paths {
		s.publish(s.rng, path, simUpgrade)
	}
	s.sleep(simListTTL + time.Second)
	s.eachModule(paths, func(l *simLife, path string) {
		for _, file := range []string{"@v/list", "@latest", "@v/" + simUpgrade + ".info", "@v/" + simUpgrade + ".mod"} {
			if a, _ := l.ask("/" + path + "/" + file); a.status != http.StatusOK {
				s.check.violated("I8: %s answers for %s/%s in a whole cluster: %d %s", l.name, path, file, a.status, a.reason())
			}
		}
	})
}

// simUpgrade is the version that [sim.listUpgrades] publishes.
const simUpgrade = "v1.9999.0"

var storedAdvice = regexp.MustCompile(`use the stored (\S+);`)

// followAdvice returns the stored version that the error for the zip of simUpgrade names. For other
// versions, and if there is no such error, it returns m.
func (l *simLife) followAdvice(m module.Version) module.Version {
	if m.Version != simUpgrade {
		return m
	}

	a, _ := l.ask(simKey{m, artifact.Zip}.path())
	if advice := storedAdvice.FindSubmatch(a.body); advice != nil && a.status >= http.StatusServiceUnavailable {
		m.Version = string(advice[1])
	}
	return m
}

// simListTTL is --list-ttl in a seeded simulation.
const simListTTL = 20 * time.Second

// goGet sends the requests of "go get path@latest" with an empty module cache. It verifies the
// version with the go command's own client in each database, given as GOSUMDB keys by name.
func (l *simLife) goGet(path string, databases map[string]string) error {
	get := func(path string) ([]byte, error) {
		a, _ := l.ask(path)
		l.node.sim.trace.add("go", "%s %s: %d %.200s", l.name, path, a.status, a.reason())
		if a.status != http.StatusOK || a.aborted {
			return nil, fmt.Errorf("%s: %d %s", path, a.status, a.reason())
		}
		return a.body, nil
	}
	list, err := get("/" + path + "/@v/list")
	if err != nil {
		return err
	}
	latest, err := get("/" + path + "/@latest")
	var info struct{ Version string }
	if err != nil || json.Unmarshal(latest, &info) != nil {
		return fmt.Errorf("@latest is %q: %v", latest, err)
	}
	versions := strings.Fields(string(list))
	artifact.SortVersions(versions)
	if len(versions) == 0 {
		return fmt.Errorf("the list is empty, and @latest is %s", info.Version)
	}
	// The go command takes the newest version of the list, and other tools take @latest.
	for _, version := range slices.Compact([]string{versions[len(versions)-1], info.Version}) {
		m := l.followAdvice(module.Version{Path: path, Version: version})
		for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			body, err := get(simKey{m, kind}.path())
			if err != nil {
				return err
			}
			if !l.node.sim.check.isGenuine(simKey{m, kind}, body) {
				return fmt.Errorf("the %v of %v is wrong", kind, m)
			}
		}
		for name, key := range databases {
			if name == simDatabase && isSimSecret(m) {
				continue
			}
			client := sumdbtest.Client{Key: key}
			client.Get = func(path string) ([]byte, error) { return get("/sumdb/" + name + path) }
			if _, err := client.Lookup(m); err != nil {
				return err
			}
		}
	}
	return nil
}
