package offer

import (
	"cmp"
	"context"

	"golang.org/x/mod/module"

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

// ForPage returns what the go command is offered, and the candidate that a page shows. The candidates
// must be among the stored versions. It does not use the network.
func (f *Filter) ForPage(ctx context.Context, path string, visible Visible, candidates []string) (choose.Offer, error) {
	s := f.newSelection(choose.Page, path, choose.Client{CachedOnly: true})
	defer s.close()

	l := visible.Listing
	latest, _ := artifact.ParseInfo(l.Latest) // there may be none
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
