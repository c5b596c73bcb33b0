package resolve

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// Facts reads and records the facts of private modules; see package modfacts. News that no client
// must wait for is committed in the background, and counts on this node at once.
type Facts struct {
	config *Config
	moves  atomic.Uint64 // counts the places that have entered unsaved

	mu      sync.Mutex              // guards the fields below
	unsaved map[string]*unsavedNews // by module path
	saving  bool                    // whether a goroutine is committing them
}

// unsavedNews never changes once it is queued.
type unsavedNews struct {
	modfacts.News
	// epoch is the module's [Index.FactsEpoch] when Place was learned. A later commit outdates Place.
	epoch uint64
}

// Of returns the facts of a module. FromGit may lack the versions that are not in the sorted argument
// about.
func (f *Facts) Of(ctx context.Context, path string, about ...string) (modfacts.Facts, error) {
	if !f.config.sources.Of(path).HasFacts {
		return modfacts.Facts{}, nil
	}

	_, news := f.unsavedOf(path) // a commit in between then adds nothing

	ctx = stall.HideBudgets(context.WithoutCancel(ctx)) // a client whose wait has ended needs them most
	facts, err := f.config.Index.ModuleFacts(ctx, path, about...)
	if err != nil {
		return facts, artifact.NotAbsent(fmt.Errorf("%s: catalog: %w", path, err))
	}
	if news.IsEmpty() {
		return facts, nil
	}
	return facts.After(news), nil
}

// Epoch returns a counter that increases whenever the deleted tags or the place of a module change.
func (f *Facts) Epoch(path string) uint64 {
	if !f.config.sources.Of(path).HasFacts {
		return 0
	}
	return f.config.Index.FactsEpoch(path) + f.moves.Load()
}

// unsavedOf returns the queued entry of a module, or nil, and its news that is still valid.
func (f *Facts) unsavedOf(path string) (*unsavedNews, modfacts.News) {
	f.mu.Lock()
	queued := f.unsaved[path]
	f.mu.Unlock()
	if queued == nil {
		return nil, modfacts.News{Path: path}
	}

	news := queued.News
	if queued.epoch != f.config.Index.FactsEpoch(path) {
		news.Place = nil
	}
	return queued, news
}

// recordList commits what a new list shows. Such news is not queued, because the next list repeats it.
func (f *Facts) recordList(ctx context.Context, news modfacts.News) error {
	if !f.config.sources.Of(news.Path).HasFacts {
		return nil
	}

	_, unsaved := f.unsavedOf(news.Path)
	news.Fetched = unsaved.Fetched
	return f.config.Index.PublishFacts(ctx, news)
}

// NotePlace records whether a path is a module, or a package of its parent. It waits for the commit
// for up to a second, because edges request their briefing from any node.
func (f *Facts) NotePlace(ctx context.Context, path string, place modfacts.Place) error {
	known, err := f.Of(ctx, path)
	if err != nil {
		return err
	}
	if known.Place == place || !f.config.sources.Of(path).HasFacts {
		return nil
	}

	f.queue(modfacts.News{Path: path, Place: &place})
	f.moves.Add(1)
	f.saveBriefly(ctx, path)
	return nil
}

// saveBriefly waits up to a second for the commit of a module's queued news. After that, the commit
// continues in the background.
func (f *Facts) saveBriefly(ctx context.Context, path string) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	f.save(ctx, path)
}

// queue adds news to the next commit in the background. It does not block.
func (f *Facts) queue(news modfacts.News) {
	f.mu.Lock()
	defer f.mu.Unlock()

	next := &unsavedNews{News: news, epoch: f.config.Index.FactsEpoch(news.Path)}
	switch old := f.unsaved[news.Path]; {
	case old == nil && len(f.unsaved) >= maxUnsaved:
		return
	case old != nil:
		next.Fetched = modfacts.Facts{FromGit: old.Fetched}.After(news).FromGit
		if news.Place == nil {
			next.Place, next.epoch = old.Place, old.epoch
		}
	}
	f.unsaved[news.Path] = next

	if !f.saving {
		f.saving = true
		go f.saveAll()
	}
}

// saveAll commits the queued news until none is left, or the node stops.
func (f *Facts) saveAll() {
	for more := true; more; {
		isSaved := false
		// A node that is stopping waits for its flights.
		err := f.config.Flights.Run("", saveTimeout, make(task.Semaphore, 1), func(ctx context.Context) error {
			task.Sleep(ctx, shortPeriod) // the versions of one build share a commit

			f.mu.Lock()
			paths := slices.Sorted(maps.Keys(f.unsaved))
			f.mu.Unlock()

			isSaved = f.save(ctx, paths...)
			return nil
		})
		if hasFailed := err != nil || !isSaved; hasFailed && !task.Sleep(f.config.Flights.Context(), RetryWait) {
			return
		}

		f.mu.Lock()
		more = len(f.unsaved) > 0
		f.saving = more
		f.mu.Unlock()
	}
}

// save commits the queued news of some modules. After a failure it returns false, and the news stays queued.
func (f *Facts) save(ctx context.Context, paths ...string) bool {
	saved := make([]*unsavedNews, len(paths))
	all := make([]modfacts.News, len(paths))
	for i, path := range paths {
		saved[i], all[i] = f.unsavedOf(path)
	}

	if err := cmp.Or(ctx.Err(), f.config.Index.PublishFacts(ctx, all...)); err != nil {
		f.config.Log.Debug("cannot store the facts of modules in the catalog", "err", err)
		return false
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	for i, path := range paths {
		if f.unsaved[path] == saved[i] {
			delete(f.unsaved, path)
		}
	}
	return true
}
