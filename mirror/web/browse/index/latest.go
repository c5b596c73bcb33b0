package index

import (
	"context"
	"slices"
	"time"

	"modmirror/mirror/artifact/modquery"
)

// latestAmong asks the catalog for the latest of the versions of e for which isCandidate is true. It
// returns nil if there is none. isHighest is false if a higher candidate was passed over, which can
// end without any change in the catalog, as a cooldown does.
func (x *Index) latestAmong(ctx context.Context, e *entry, isCandidate func(*version) bool) (
	_ *version, isHighest bool, _ error) {
	all := slices.DeleteFunc(slices.Clone(x.versionsOf(e)), func(v *version) bool { return v.replaced.Load() })
	stored := namesOf(all)
	candidates := slices.DeleteFunc(all, func(v *version) bool { return v.gone.Load() || !isCandidate(v) })
	switch len(candidates) {
	case 0:
		return nil, true, nil
	case 1:
		return candidates[0], true, nil
	}

	names := namesOf(candidates)
	latest, err := x.catalog.Latest(ctx, e.path, stored, names)
	if err != nil {
		return nil, false, err
	}
	return candidates[slices.Index(names, latest)], latest == modquery.Newest(e.path, names).Version, nil
}

func namesOf(versions []*version) []string {
	names := make([]string, len(versions))
	for i, v := range versions {
		names[i] = v.name
	}
	return names
}

// latestGoMod is a cached result of [Index.latestWithGoMod].
type latestGoMod struct {
	version *version
	epoch   uint64
	expires time.Time // zero if only a new epoch can change the result
}

// latestWithGoMod returns the latest version of e that has a go.mod and that r may see, or nil. It
// caches the result, because a popular module has thousands of dependents.
func (x *Index) latestWithGoMod(ctx context.Context, r Reader, e *entry, rulesEpoch uint64) (*version, error) {
	epoch := rulesEpoch + uint64(e.changes.Load())
	if e.private.Load() {
		epoch += x.catalog.TagsEpoch(e.path)
	}

	known := e.latestGoMod.Load()
	hasExpired := known != nil && !known.expires.IsZero() && time.Now().After(known.expires)
	if known == nil || known.epoch != epoch || hasExpired {
		v, isHighest, err := x.latestAmong(ctx, e, func(v *version) bool { return v.goMod != 0 })
		if err != nil {
			return nil, err
		}

		known = &latestGoMod{version: v, epoch: epoch}
		if !isHighest {
			known.expires = time.Now().Add(recheckAfter)
		}
		e.latestGoMod.Store(known)
	}

	if shows(r, known.version) {
		return known.version, nil
	}
	v, _, err := x.latestAmong(ctx, e, func(v *version) bool { return v.goMod != 0 && shows(r, v) })
	return v, err
}

// queueRetagged queues the private modules that may have lost or regained a tag since they were last
// queued. The catalog's changes do not show that. The caller must hold Index.mu.
func (x *Index) queueRetagged(s *state) {
	for _, e := range s.entries {
		if !e.private.Load() || len(e.versions) < 2 {
			continue
		}
		if epoch := x.catalog.TagsEpoch(e.path); epoch != e.tagsEpoch {
			e.tagsEpoch = epoch
			s.pending[e]++
		}
	}
}
