package edge

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// Site is the edge's local mirror. The briefer uses it to list the stored modules and to save the
// centre's information about each one (a [Briefing]).
type Site interface {
	// Modules returns the stored module paths that begin with prefix.
	Modules(ctx context.Context, prefix string) ([]string, error)
	// Grown returns the modules for which a new file has been stored since the last call.
	Grown(ctx context.Context) ([]string, error)
	// Rules returns a counter that increases whenever the rules change, and the version of the
	// centre's policy.
	Rules() (epoch uint64, policy int64)
	// MayHaveFindings reports whether any rule could produce [guard.Findings] for a module. Hold
	// rules, which delay new versions, do not count.
	MayHaveFindings(ctx context.Context, path string) bool
	// TakeBriefing stores the centre's information about a module. It does not store the findings,
	// which the Client caches itself.
	TakeBriefing(ctx context.Context, path string, b Briefing) error
}

const (
	briefEvery = 250 * time.Millisecond // how often the briefer checks locally for work
	briefAgain = 30 * time.Second       // pause before a failed or partial briefing is requested again
	// routinePace is the average pause between low-priority requests. It spreads out the load that
	// many edges put on the centre.
	routinePace = time.Second
	briefAll    = 24 * time.Hour // how often all briefings are refreshed, in case a change was not reported
	// changeSlack extends the period for which a poll requests changed modules, because some of the
	// centre's nodes may apply a change later than others.
	changeSlack = 2 * time.Second
	maxStoring  = 16        // maximum number of briefings stored concurrently
	maxQuestion = 128 << 10 // maximum total size of the module paths in a request
)

// briefer keeps a current [Briefing] for each stored module. It asks the centre about a module when
// the edge stores a new file for it, when the centre reports a change, and when the rules change.
// Apart from occasional refreshes, an idle edge sends no such requests.
//
// Modules wait in two queues. For example, if the centre reports a change of example.com/a, that
// module is urgent and is requested at once. example.com/a/b is routine: it is added to the next
// urgent request, or waits for routinePace.
type briefer struct {
	c     *Client
	woken task.Signal

	mu    sync.Mutex
	heard heardChanges // guarded by mu

	// The remaining fields are used only by the goroutine that calls run.
	digests map[string]string // the digest of the last briefing, for each stored module
	urgent  map[string]bool   // modules to request at once, because their briefing has probably changed
	routine map[string]bool   // modules to request at a slower pace, in case their briefing has changed
	// again holds the modules whose briefing failed or was incomplete, along with any error. They
	// are retried at againAt.
	again     map[string]error
	againAt   time.Time
	expires   map[string]time.Time // when each briefing expires
	routineAt time.Time            // when the next routine request may be sent
	allAt     time.Time            // when the briefings for all stored modules are next refreshed
	// reviewed identifies the rules that were in effect when review was last called. When the rules
	// change, the stored modules are reviewed again.
	reviewed rulesState
}

// heardChanges collects the changes that polls have reported until the briefer handles them.
type heardChanges struct {
	paths map[string]bool
	all   bool
	stamp string
}

type rulesState struct {
	epoch  uint64
	policy int64
	stamp  string
}

func newBriefer(c *Client) *briefer {
	return &briefer{c: c, woken: task.NewSignal(), heard: heardChanges{paths: map[string]bool{}},
		digests: map[string]string{}, urgent: map[string]bool{}, routine: map[string]bool{}, again: map[string]error{},
		expires: map[string]time.Time{}}
}

// noteChanges records the changes that the centre has reported.
func (b *briefer) noteChanges(news News) {
	if b.c.config.Site == nil {
		return
	}
	defer b.woken.Notify()

	b.mu.Lock()
	defer b.mu.Unlock()
	b.heard.all = b.heard.all || news.AllChanged
	b.heard.stamp = news.Stamp
	for _, p := range news.Changed {
		b.heard.paths[p] = true
	}
}

// run keeps the briefings current until ctx ends.
func (b *briefer) run(ctx context.Context) {
	if b.c.config.Site == nil {
		return
	}

	var failing time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.woken:
		case <-time.After(briefEvery):
		}

		link := b.c.state()
		if link.isOldCentre() && b.c.IsBriefed() {
			b.c.findings.drop()
			b.digests, b.allAt = map[string]string{}, time.Time{}
		}
		if !link.works() || link.polled.IsZero() || !link.oldSince.IsZero() {
			continue
		}

		err := b.step(ctx)
		if err != nil && !artifact.Sleep(ctx, minPause) {
			return
		}

		moduleErr := cmp.Or(slices.Collect(maps.Values(b.again))...)
		failing = b.report(cmp.Or(err, moduleErr), failing)
	}
}

// report adds err to the edge's status, but only once the failure has lasted long enough to rule
// out a one-time error. It takes the time at which the failures began (zero if there were none),
// and returns the value to pass to the next call.
func (b *briefer) report(err error, since time.Time) time.Time {
	switch {
	case err == nil:
		since = time.Time{}
	case since.IsZero():
		return time.Now()
	case time.Since(since) < 2*briefAgain:
		return since
	case b.c.state().briefErr == nil:
		b.c.config.Log.Warn("cannot get or store the findings of the centre", "err", err)
	}

	b.c.update(func(s *linkState) { s.briefErr = err })
	return since
}

// step updates the queues, and sends one request if any module is due.
func (b *briefer) step(ctx context.Context) error {
	if err := b.plan(ctx); err != nil {
		// The failed call has discarded the list of changed modules. Refresh all modules next time,
		// so that no change is missed.
		b.allAt = time.Time{}
		return err
	}

	if have := b.next(); len(have) > 0 {
		if err := b.ask(ctx, have); err != nil {
			return err
		}
	}
	if len(b.urgent) > 0 {
		b.woken.Notify()
	}
	return b.c.findings.save()
}

// plan queues the modules whose briefings may be out of date.
func (b *briefer) plan(ctx context.Context) error {
	b.mu.Lock()
	heard := b.heard
	b.heard.paths, b.heard.all = map[string]bool{}, false
	b.mu.Unlock()

	site, now := b.c.config.Site, time.Now()
	grown, err := site.Grown(ctx)
	if err != nil {
		return err
	}
	b.add(b.urgent, grown...)

	rules := rulesState{stamp: heard.stamp}
	rules.epoch, rules.policy = site.Rules()
	// A policy change requires refreshing all modules, because the new policy may put a hold on any
	// of them.
	all := heard.all || now.After(b.allAt) || rules.policy != b.reviewed.policy
	if all || rules != b.reviewed {
		if err := b.review(ctx, all); err != nil {
			return err
		}
		b.reviewed = rules
	}

	if now.After(b.againAt) {
		b.add(b.routine, slices.Collect(maps.Keys(b.again))...)
		for p, at := range b.expires {
			if now.After(at) {
				b.digests[p] = ""
				b.routine[p] = true
			}
		}
		b.againAt = now.Add(briefAgain)
	}
	return b.addRelatives(ctx, heard.paths)
}

// review schedules an immediate refresh for each stored module that a rule may affect. If all is
// set, it also schedules a low-priority refresh for the other stored modules.
func (b *briefer) review(ctx context.Context, all bool) error {
	stored, err := b.c.config.Site.Modules(ctx, "")
	if err != nil {
		return err
	}

	for _, p := range stored {
		if b.c.config.Site.MayHaveFindings(ctx, p) {
			b.add(b.urgent, p)
		} else if all {
			b.add(b.routine, p)
		}
	}
	if all {
		b.allAt = time.Now().Add(briefAll)
	}
	return nil
}

// addRelatives queues the stored modules whose path equals a changed path, or is an ancestor or a
// descendant of one.
func (b *briefer) addRelatives(ctx context.Context, changed map[string]bool) error {
	for p := range changed {
		below, err := b.c.config.Site.Modules(ctx, p+"/")
		if err != nil {
			return err
		}
		b.add(b.routine, below...)

		for ; len(p) > 1; p = path.Dir(p) {
			if _, stored := b.digests[p]; stored {
				b.urgent[p] = true
			}
		}
	}
	return nil
}

func (b *briefer) add(to map[string]bool, stored ...string) {
	for _, p := range stored {
		to[p] = true
		if _, known := b.digests[p]; !known {
			b.digests[p] = ""
		}
	}
}

// next returns the modules for the next request, with their digests.
func (b *briefer) next() map[string]string {
	queues := []map[string]bool{b.urgent}
	if len(b.routine) > 0 && (len(b.urgent) > 0 || time.Now().After(b.routineAt)) {
		queues = append(queues, b.routine)
		b.routineAt = time.Now().Add(routinePace/2 + rand.N(routinePace))
	}

	have, size := map[string]string{}, 0
	for _, due := range queues {
		for p := range due {
			size += len(p)
			if len(have) == MaxModules || size > maxQuestion {
				return have
			}
			have[p] = b.digests[p]
		}
	}
	return have
}

var errNoBriefing = unavailable("the centre cannot describe a module; see its log")

// ask requests briefings and stores them. The map gives, for each module path, the digest of the
// briefing that the edge already has.
func (b *briefer) ask(ctx context.Context, have map[string]string) error {
	var a Briefings
	if _, err := b.c.call(ctx, ModulesPath, slowTimeout, Modules{b.c.state().mark, have}, &a); err != nil {
		return linkError(err)
	}

	b.c.findings.adopt(a.Modules)
	// Save the findings now, because storing the briefings is slow. The error can be ignored: the
	// step method saves again and reports it.
	_ = b.c.findings.save()

	for p := range have {
		delete(b.urgent, p)
		delete(b.routine, p)
		delete(b.again, p)
	}
	for _, p := range a.Failed {
		b.again[p] = errNoBriefing
	}

	b.store(ctx, a.Modules)
	return nil
}

// store passes briefings to the site. A failed or partial one is requested again later.
func (b *briefer) store(ctx context.Context, briefings map[string]Briefing) {
	ctx, cancel := context.WithTimeout(ctx, slowTimeout)
	defer cancel()

	paths := slices.Collect(maps.Keys(briefings))
	errs := make([]error, len(paths))
	var g errgroup.Group
	g.SetLimit(maxStoring)
	for i, p := range paths {
		g.Go(func() error {
			errs[i] = b.c.config.Site.TakeBriefing(ctx, p, briefings[p])
			return nil
		})
	}
	_ = g.Wait() // the errors are collected in errs

	for i, p := range paths {
		got := briefings[p]
		delete(b.expires, p)
		if !got.Expires.IsZero() {
			b.expires[p] = got.Expires
		}

		if errs[i] != nil || got.Partial {
			b.digests[p] = ""
			b.again[p] = errs[i]
		} else {
			b.digests[p] = got.Digest
		}
	}
}
