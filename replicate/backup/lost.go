package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
)

// A public version that a restore loses comes back unchanged, because its checksum database has its
// hashes. A private version has no such record elsewhere. So a restore reads every later catalog
// within reach, names the private versions that only those have, and pins their hashes.

// LostVersion is a private version that the mirror has served, and that the restored data lacks.
type LostVersion struct {
	Module   string `json:"module"`
	Version  string `json:"version"`
	Sum      string `json:"sum"`
	GoModSum string `json:"goModSum"`
	Uploaded bool   `json:"uploaded,omitempty"` // a client published it, so it has no other source
	Removed  bool   `json:"removed,omitempty"`  // an operator has removed it since
	// TagDeleted is true if the mirror has found its git tag deleted, so it has no source either.
	TagDeleted bool `json:"tagDeleted,omitempty"`
	// Changed is true if the restored data has other content for the version. Its hashes are then
	// not pinned.
	Changed bool `json:"changed,omitempty"`

	isInOldData bool // the replaced mirror has its files
}

func (v LostVersion) name() string { return v.Module + "@" + v.Version }

func (v LostVersion) hasNoSource() bool { return v.Uploaded || v.TagDeleted }

// lossFinder compares the restored catalog with later ones.
type lossFinder struct {
	restored *checkedCatalog
	pinned   map[module.Version]catalog.Pin // the pins of the restored catalog
	replaced *replicate.Catalog             // nil if there is no readable old data
	work     string                         // a directory for downloaded catalogs
	now      time.Time

	lost     map[module.Version]LostVersion
	untagged map[string][]string // by module path: the deleted tags of a module that has lost such a version
	orphans  []catalog.OrphanedZip
	tokens   tokenFinder
	unread   []string
}

// findLost adds the lost private versions and tokens to the report, and what remains of the versions
// to the plan.
func (r *restore) findLost(ctx context.Context, src restoreSource, c *checkedCatalog, work string, p *plan) error {
	old, err := c.Pins(ctx)
	if err != nil || r.isDrill {
		return err
	}
	state, err := history.Read(ctx, c.Reader, p.now)
	if err != nil {
		return err
	}

	f := &lossFinder{
		restored: c,
		pinned:   map[module.Version]catalog.Pin{},
		replaced: r.old,
		work:     work,
		now:      p.now,
		lost:     map[module.Version]LostVersion{},
		untagged: map[string][]string{},
		tokens:   tokenFinder{restored: state, revoked: map[string]bool{}},
	}
	for _, pin := range old {
		f.pinned[pin.Module] = pin
	}

	r.compareLater(ctx, f, src)
	r.report.LostUnknown, r.report.LostTokens = f.unread, f.tokens.lost(r.report)

	versions := slices.Collect(maps.Keys(f.lost))
	module.Sort(versions)
	for _, mv := range versions {
		v := f.lost[mv]
		r.report.Lost = append(r.report.Lost, v)
		if !v.Changed {
			p.pins = append(p.pins, catalog.Pin{Module: mv, ZipSum: v.Sum, ModSum: v.GoModSum})
		}
	}

	// Without these, an import would bring a mistyped version back into lists and @latest.
	for path, versions := range f.untagged {
		p.facts = append(p.facts, modfacts.News{Path: path, Untagged: versions})
	}
	p.orphans = f.orphans
	return ctx.Err()
}

// compareLater passes each later catalog to f. If two disagree about a version, the first one wins.
// An unreadable one does not fail the restore, because its damage may be the reason for it.
func (r *restore) compareLater(ctx context.Context, f *lossFinder, src restoreSource) {
	knowsReplaced := false
	if r.old != nil {
		var err error
		knowsReplaced, err = f.compareReplaced(ctx, r.old)
		f.note(r.report.Replaced, err)
	} else if r.report.Replaced != "" {
		f.unread = append(f.unread, printable.Text(r.report.Replaced)+", which cannot be read")
	}

	s, isContinuous := src.(*continuousSource)
	address := r.report.LiveBucket
	switch {
	case isContinuous:
		f.note(s.String(), f.compareContinuous(ctx, s))
	case address == "" && knowsReplaced: // the replaced mirror had the newest data
	case address == "":
		f.unread = append(f.unread, "the time after the newest backup")
	case r.report.Newer != nil && r.report.Newer.Unknown != "":
		f.note(address, errors.New(r.report.Newer.Unknown))
	default:
		store, err := r.OpenBucket(address)
		if err == nil {
			err = f.compareBucket(ctx, store, r.OpenBucket)
		}
		f.note(address, err)
	}

	if _, isTar := src.(*tarSource); r.Generation != "" && !isTar {
		f.note("the newest generation", f.compareNewestGeneration(ctx, r.RestoreOptions))
	}
}

func (f *lossFinder) note(source string, err error) {
	if err != nil {
		f.unread = append(f.unread, printable.Text(fmt.Sprintf("%s, which cannot be read: %v", source, err)))
	}
}

// compareReplaced compares the replaced mirror, and reports whether it continues the backup. It may
// instead be an old disk, or the empty mirror that a new machine has started.
func (f *lossFinder) compareReplaced(ctx context.Context, replaced *replicate.Catalog) (continues bool, _ error) {
	if err := f.compare(ctx, replaced); err != nil {
		return false, err
	}
	isBehind, sameCluster := compareStates(ctx, f.restored.Catalog, replaced)
	return sameCluster && !isBehind, nil
}

// compareContinuous compares the end of the backup that is restored, and of the one that continues
// it at another address.
func (f *lossFinder) compareContinuous(ctx context.Context, s *continuousSource) error {
	if s.at.IsZero() {
		return nil
	}

	err := s.latestErr
	if s.latestCatalog != nil {
		err = f.compare(ctx, s.latestCatalog)
	}

	next, address, moveErr := continuous.Newest(ctx, s.store, s.openOther)
	if moveErr == nil && address != s.String() {
		moveErr = f.compareBucket(ctx, next, s.openOther)
	}
	f.note(address, moveErr)
	return err
}

func (f *lossFinder) compareBucket(ctx context.Context, store bucket.Store, open continuous.Opener) error {
	store, _, err := continuous.Newest(ctx, store, open)
	if err != nil {
		return err
	}
	return f.compareDownload(ctx, func(path string) error {
		_, err := continuous.WriteCatalog(ctx, store, time.Time{}, path)
		return err
	})
}

func (f *lossFinder) compareNewestGeneration(ctx context.Context, o RestoreOptions) error {
	o.Generation = ""
	newest, err := o.openSource(ctx)
	if err != nil {
		return err
	}
	err = f.compareDownload(ctx, func(path string) error { return newest.catalog(ctx, path) })
	return errors.Join(err, newest.Close())
}

// compareDownload compares the catalog that download writes to a new file.
func (f *lossFinder) compareDownload(ctx context.Context, download func(path string) error) error {
	path := filepath.Join(f.work, "later-"+catalog.Name)
	defer os.Remove(path)

	if err := download(path); err != nil {
		return err
	}

	later, err := replicate.OpenCatalogFile(path)
	if err != nil {
		return err
	}
	defer later.Close() // opened read-only, so the error can be ignored
	return f.compare(ctx, later)
}

// compare adds all that a later catalog has, and that the restored one lacks.
func (f *lossFinder) compare(ctx context.Context, later *replicate.Catalog) error {
	return cmp.Or(f.compareVersions(ctx, later), f.tokens.compare(ctx, later, f.now), f.findOrphans(ctx, later))
}

// compareVersions adds the private versions of later, and those that an earlier restore has pinned there.
func (f *lossFinder) compareVersions(ctx context.Context, later *replicate.Catalog) error {
	for m, err := range later.Manifests(ctx) {
		if err != nil {
			return err
		}
		if !m.Record.IsOwn() {
			continue
		}
		if err := m.Validate(); err != nil { // a damaged row must not pin wrong hashes
			return err
		}

		pin := catalog.Pin{Module: m.Module, ZipSum: m.ZipSum, ModSum: m.ModSum}
		if err := f.add(ctx, later, pin, !m.Zip.IsZero()); err != nil {
			return err
		}
	}

	pins, err := later.Pins(ctx)
	for _, pin := range pins {
		if f.pinned[pin.Module] != pin {
			const hasZip = false
			err = errors.Join(err, f.add(ctx, later, pin, hasZip))
		}
	}
	return err
}

// add records a version of later as lost, unless the restored catalog has as much of it.
func (f *lossFinder) add(ctx context.Context, later *replicate.Catalog, p catalog.Pin, hasZip bool) error {
	if _, known := f.lost[p.Module]; known {
		return nil
	}

	have, isKnown := f.pinned[p.Module]
	m, err := f.restored.Manifest(ctx, p.Module)
	if err == nil {
		have, isKnown = catalog.Pin{Module: m.Module, ZipSum: m.ZipSum, ModSum: m.ModSum}, true
		if have == p && (!hasZip || !m.Zip.IsZero()) {
			return nil
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	publisher, publisherErr := later.Provenance(ctx, p.Module)
	facts, factsErr := later.ModuleFacts(ctx, p.Module.Path, p.Module.Version)
	tagDeleted := isTagDeleted(facts, p.Module.Version)
	if tagDeleted && f.untagged[p.Module.Path] == nil {
		f.untagged[p.Module.Path] = facts.Untagged
	}

	_, notStoredErr := later.Manifest(ctx, p.Module)
	f.lost[p.Module] = LostVersion{
		Module:      p.Module.Path,
		Version:     p.Module.Version,
		Sum:         p.ZipSum,
		GoModSum:    p.ModSum,
		Uploaded:    publisher.By != "",
		TagDeleted:  tagDeleted,
		Removed:     errors.As(later.Retention().CheckRemoved(ctx, p.Module), new(*artifact.RemovedError)),
		Changed:     isKnown && have != p,
		isInOldData: later == f.replaced && notStoredErr == nil,
	}
	return errors.Join(publisherErr, factsErr)
}

// printLost names every lost version. The list is never shortened, because the later catalogs may
// be gone when the operator needs it.
func (r RestoreReport) printLost(w io.Writer) {
	for _, v := range r.Lost {
		what := "lost private version, which is fetched again if its source has it"
		switch {
		case r.keepsRemoved(v.name()):
			continue
		case v.Removed:
			what = "lost private version, which was removed later, so repeat modmirror remove"
		case v.Changed:
			what = "the restored data has other content for this private version, so publish a new one"
		case v.Uploaded:
			what = "lost upload, which must be imported or published again"
		case v.TagDeleted:
			what = "lost private version whose tag is deleted, so it must be imported"
		}
		fmt.Fprintf(w, "! %s: %s\n", what, printable.Line(v.name()+" "+v.Sum))
	}
	if slices.ContainsFunc(r.Lost, func(v LostVersion) bool { return !v.Changed }) {
		fmt.Fprintln(w, "the hashes of the lost versions stay pinned: the mirror accepts only the same files for them")
	}

	if len(r.LostUnknown) > 0 {
		fmt.Fprintf(w, "not checked: the uploads and other private versions of %s\n"+
			"  publish only the original files again: the mirror cannot tell if such a version changes\n",
			strings.Join(r.LostUnknown, "; and of "))
	}
}
