package offer

import (
	"cmp"
	"context"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/fetch/resolve"
)

// Visible has the versions of a module that the reader of a web page may see, in any order.
type Visible struct {
	Stored  []string
	WithZip []string
	Listing artifact.Listing // the source's last responses
}

// ForPage returns the version that the go command selects, and the candidate that a page shows. The
// candidates must be among the stored versions. The result has no list. It does not use the network.
func (f *Filter) ForPage(ctx context.Context, path string, visible Visible, candidates []string) (choose.Offer, error) {
	// A search has many modules, and their lists can be long. If one of the last versions is a release
	// that the go command selects, the rules need not judge the others.
	const tail = 4
	if listed := visible.Listing.Versions; len(listed) > tail {
		short := visible
		short.Listing.Versions = listed[len(listed)-tail:]

		o, err := f.choosePage(ctx, path, short, candidates)
		isRelease := semver.Prerelease(o.Latest) == "" && semver.Build(o.Latest) == ""
		if err != nil || isRelease && semver.Compare(o.Latest, short.Listing.Versions[0]) >= 0 {
			o.Versions = nil
			return o, err
		}
	}

	o, err := f.choosePage(ctx, path, visible, candidates)
	o.Versions = nil
	return o, err
}

// ListForPage returns the versions that "go list -m -versions" prints. It does not use the network.
func (f *Filter) ListForPage(ctx context.Context, path string, visible Visible) ([]string, error) {
	o, err := f.choosePage(ctx, path, visible, nil)
	return o.Versions, err
}

func (f *Filter) choosePage(ctx context.Context, path string, visible Visible, candidates []string) (choose.Offer, error) {
	s := f.newSelection(choose.Page, path, choose.Client{CachedOnly: true})
	defer s.close()

	l := visible.Listing
	var latest artifact.RevInfo
	if l.Latest != nil {
		latest, _ = artifact.ParseInfo(l.Latest) // the catalog has checked it
	}
	s.view.List = &choose.Reply{Versions: l.Versions, Listed: l.Versions, IsAbsent: l.Listed.IsZero()}
	s.view.Latest = &choose.Reply{Latest: latest.Version, IsAbsent: latest.Version == ""}
	choose.Put(&s.view.Sets, choose.Held, visible.WithZip)
	return s.chooseAmong(ctx, visible.Stored, candidates)
}

// BestStored returns the candidate that the go command would select if the source listed only those.
// They must be among the stored versions, whose retractions count. It does not use the network.
func (f *Filter) BestStored(ctx context.Context, path string, stored, candidates []string) (string, error) {
	s := f.newSelection(choose.BestStored, path, choose.Client{CachedOnly: true})
	defer s.close()

	offer, err := s.chooseAmong(ctx, stored, candidates)
	return offer.Shown, err
}

// chooseAmong is like choose, but caches nothing, because the stored versions depend on the reader.
func (s *selection) chooseAmong(ctx context.Context, stored, candidates []string) (choose.Offer, error) {
	s.view.Candidates = candidates
	choose.Put(&s.view.Sets, choose.Published, stored)

	err := s.renewRules(ctx)
	for err == nil && ctx.Err() == nil {
		switch offer, need := choose.Choose(s.view); need.Kind {
		case choose.Nothing:
			return offer, offer.Denial.Err
		case choose.NeedGoMod:
			found, ok := s.storedGoMod(ctx, s.at(need.Versions[0]))
			choose.Put(&s.view.GoMods, need.Versions[0], choose.GoMod{GoMod: found, IsFinal: ok})
		default:
			err = s.supply(ctx, need)
		}
	}
	return choose.Offer{}, cmp.Or(err, ctx.Err())
}

// storedGoMod is like goModOf, but takes no missing go.mod from its zip, which may be in the bucket.
func (f *Filter) storedGoMod(ctx context.Context, mv module.Version) (modquery.GoMod, bool) {
	if _, isCached := f.goMods.Get(mv.String()); !isCached {
		if man, _ := f.config.Resolver.Manifest(ctx, mv); man.Mod.IsZero() { // also after an error
			return modquery.GoMod{}, false
		}
	}

	m, err := f.goModOf(ctx, mv, resolve.CachedOnly)
	return m, err == nil
}
