package edges

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/remote/edge"
)

const (
	// maxSurveys limits how many [edge.Briefing] values are computed concurrently, across all
	// edges.
	maxSurveys = 16
	// lookUpTime limits how long one request for briefings may spend querying other hosts.
	lookUpTime = 3 * time.Second

	// Briefings are cached, because all edges ask about the same modules after a change of the rules.
	briefingsBytes = 32 << 20
	briefingTTL    = 25 * time.Second
)

// cachedBriefing is a cache entry for an [edge.Briefing]. Only public modules are cached.
type cachedBriefing struct {
	edge.Briefing
	// epoch is the guard's change counter from before the briefing was computed. The entry is stale
	// once the counter advances.
	epoch uint64
	began time.Time
}

// briefings handles an [edge.Modules] request. It returns a summary ([edge.Briefing]) of each
// module for which the edge's copy is out of date.
func (s *Server) briefings(r request) (any, error) {
	var q edge.Modules
	if err := r.decode(&q); err != nil {
		return nil, err
	}
	if len(q.Have) > edge.MaxModules {
		return nil, artifact.BadRequest("want at most %d modules", edge.MaxModules)
	}

	if _, _, err := s.awaitMark(r.Context(), q.Mark); err != nil {
		return nil, err
	}
	s.noteChanges(r.Context()) // update the journal first: the edge may just have fetched a version

	a, deadline := edge.Briefings{Modules: map[string]edge.Briefing{}}, time.Now().Add(lookUpTime)
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(maxSurveys / 2)
	for path, have := range q.Have {
		g.Go(func() error {
			b, err := s.briefing(r, path, deadline)

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				a.Failed = append(a.Failed, path)
			} else if b.Digest != have {
				a.Modules[path] = b
			}
			return err
		})
	}

	if err := g.Wait(); err != nil && r.Context().Err() == nil {
		s.config.Log.Info("cannot describe some modules to an edge",
			"edge", r.name(), "count", len(a.Failed), "err", err)
	}
	return a, nil
}

func (s *Server) briefing(r request, path string, deadline time.Time) (b edge.Briefing, err error) {
	if module.CheckPath(path) != nil {
		return b, nil
	}

	ctx, g := r.Context(), s.config.Mirror.Guard()
	leave, err := s.surveys.Take(fairshare.For(ctx, r.edge.Name))
	if err != nil {
		return b, err
	}
	defer leave()

	epoch, began := g.Epoch(), time.Now()
	if c, ok := s.briefed.Get(path); ok && c.epoch == epoch && s.config.Journal.isQuiet(path, c.began) {
		return c.Briefing, nil
	}

	below, err := s.config.Replica.Catalog.ListedBelow(ctx, path)
	if err != nil {
		return b, err
	}
	if b, err = s.config.Mirror.Brief(r.Request, path, below, deadline); err != nil {
		return b, err
	}

	body, err := json.Marshal(b)
	b.Digest = edge.DigestOf(json.RawMessage(body))
	if audience, refused := g.AudienceOf(path); audience == guard.Public && refused == nil && err == nil {
		s.briefed.Put(path, cachedBriefing{b, epoch, began}, int64(2*len(body)+512), briefingTTL)
	}
	return b, err
}

// tail tracks how much of the catalog's change log has been copied to the journal.
type tail struct {
	mu      sync.Mutex // guards all fields
	started bool
	next    int64
	// entries is the last seen change counter of the private module list. When it advances, the
	// journal is reset.
	entries uint64
}

// noteChanges adds the modules with new files to the journal.
func (s *Server) noteChanges(ctx context.Context) {
	t, journal := &s.tail, s.config.Journal
	t.mu.Lock()
	defer t.mu.Unlock()

	end, _ := s.config.Replica.Catalog.Root()
	entries := s.config.Private.Epoch()
	if !t.started || entries != t.entries || end-t.next > maxJournal {
		journal.start()
		t.started, t.next, t.entries = true, end, entries
	}
	if t.next >= end {
		return
	}

	for c, err := range s.config.Replica.Catalog.Changes(context.WithoutCancel(ctx), t.next) {
		if err != nil {
			t.started = false
			return
		}
		journal.Note(c.Manifest.Module.Path)
		t.next = c.Seq + 1
	}
}

// addChanges adds to news the modules that have changed since the given time. It omits those that
// the edge is not allowed to read.
func (s *Server) addChanges(r request, since time.Time, news *edge.News) {
	paths, ok := s.config.Journal.after(since)
	news.AllChanged = !ok
	news.Changed = slices.DeleteFunc(paths, func(path string) bool {
		audience, err := s.config.Mirror.Guard().MayRead(r.Request, path)
		if err != nil {
			return true
		}
		// A module that was stored as private must stay hidden, even if it no longer matches a
		// configured private pattern.
		return audience == guard.Public && resolve.IsPrivate(s.config.Private, s.config.Replica.Catalog, path)
	})
}
