package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/store"
	"modmirror/replicate"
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

	// Copy names the data directory or the backup that has its files. It is empty if none is known.
	Copy string `json:"copy,omitempty"`

	route     *copyRoute // leads to Copy
	isOnlyPin bool       // later data has only its hashes, from an earlier restore
}

func (v LostVersion) name() string { return v.Module + "@" + v.Version }

func (v LostVersion) hasNoSource() bool { return v.Uploaded || v.TagDeleted }

// hasNoCopy reports whether the operator must find the files of a version that is still wanted.
func (v LostVersion) hasNoCopy() bool { return v.Copy == "" && !v.Removed && !v.Changed }

// oldDir describes a data directory that this restore or an earlier one has moved aside.
type oldDir struct {
	path      string
	isChecked bool // it belongs to this mirror, and was read completely
	private   int  // the number of its private versions that the restored data lacks
	public    int  // the number of its public zips that the restored data lacks

	resetNodes []string // the directories in it of nodes that were reset, whose versions are not compared
}

// lossFinder compares the restored catalog with later ones.
type lossFinder struct {
	restored *checkedCatalog
	pinned   map[module.Version]catalog.Pin // the pins of the restored catalog

	lost     map[module.Version]LostVersion
	untagged map[string][]string // by module path: the deleted tags of a module that has lost such a version
	orphans  []catalog.OrphanedZip
	dirs     []*oldDir
}

func newLossFinder(ctx context.Context, c *checkedCatalog) (*lossFinder, error) {
	pins, err := c.Pins(ctx)
	f := &lossFinder{
		restored: c,
		pinned:   map[module.Version]catalog.Pin{},
		lost:     map[module.Version]LostVersion{},
		untagged: map[string][]string{},
	}
	for _, pin := range pins {
		f.pinned[pin.Module] = pin
	}
	return f, err
}

// dataDir returns the findings about the data directory at path.
func (f *lossFinder) dataDir(path string) *oldDir {
	if i := slices.IndexFunc(f.dirs, func(d *oldDir) bool { return d.path == path }); i >= 0 {
		return f.dirs[i]
	}
	f.dirs = append(f.dirs, &oldDir{path: path})
	return f.dirs[len(f.dirs)-1]
}

// keep adds the lost private versions to the report, and what remains of them to the plan.
func (f *lossFinder) keep(p *plan, report *RestoreReport) {
	report.oldDirs = f.dirs

	versions := slices.Collect(maps.Keys(f.lost))
	module.Sort(versions)
	for _, mv := range versions {
		v := f.lost[mv]
		v.Removed = v.Removed || report.keepsRemoved(v.name())
		report.Lost = append(report.Lost, v)
		if !v.Changed {
			p.pins = append(p.pins, catalog.Pin{Module: mv, ZipSum: v.Sum, ModSum: v.GoModSum})
		}
	}

	// Without these, an import would bring a mistyped version back into lists and @latest.
	for path, versions := range f.untagged {
		p.facts = append(p.facts, modfacts.News{Path: path, Untagged: versions})
	}
	p.orphans = f.orphans
}

// compare adds all that d has, and that the restored catalog lacks.
func (f *lossFinder) compare(ctx context.Context, d laterData, rel history.Found) error {
	return cmp.Or(f.compareVersions(ctx, d, rel), f.findOrphans(ctx, d.Catalog))
}

// compareVersions adds the private versions of d, and those that an earlier restore has pinned there.
func (f *lossFinder) compareVersions(ctx context.Context, d laterData, rel history.Found) (err error) {
	for m, readErr := range d.Manifests(ctx) {
		if readErr == nil && m.Record.IsOwn() {
			readErr = m.Validate() // a damaged row must not pin wrong hashes
		}
		if readErr == nil {
			readErr = f.compareVersion(ctx, d, rel, m)
		}
		err = cmp.Or(err, readErr)
	}

	pins, pinsErr := d.Pins(ctx)
	for _, pin := range pins {
		have, _, readErr := f.restoredVersion(ctx, pin.Module)
		if readErr == nil && have != pin && f.pinned[pin.Module] != pin {
			readErr = f.add(ctx, d, pin, have, nil)
		}
		err = cmp.Or(err, readErr)
	}
	return cmp.Or(err, pinsErr)
}

func (f *lossFinder) compareVersion(ctx context.Context, d laterData, rel history.Found, m artifact.Manifest) error {
	if !m.Record.IsOwn() && !d.isDataDir() {
		return nil
	}
	have, stored, err := f.restoredVersion(ctx, m.Module)
	if err != nil {
		return err
	}

	// Older data still has the zips that were removed or evicted since.
	if isOlder := rel.Precedes || d.isDataDir() && rel.Ours.DescendsFrom(rel.Theirs); isOlder && stored.Zip.IsZero() {
		dropped, _, err := f.restored.Retention().LastDrop(ctx, m.Module)
		if err != nil {
			return err
		}
		if dropped > 0 || isRemoved(ctx, f.restored.Catalog, m.Module) {
			return nil
		}
	}

	lacksZip := !m.Zip.IsZero() && stored.Zip.IsZero()
	if !m.Record.IsOwn() {
		if lacksZip {
			f.dataDir(d.name).public++
		}
		return nil
	}

	pin := catalog.Pin{Module: m.Module, ZipSum: m.ZipSum, ModSum: m.ModSum}
	if isStored := stored.Module == m.Module; isStored && have == pin && !lacksZip {
		return nil
	}
	return f.add(ctx, d, pin, have, &m)
}

// restoredVersion returns the hashes and the manifest that the restored catalog has for a version.
// Each is zero if it has none.
func (f *lossFinder) restoredVersion(ctx context.Context, mv module.Version) (catalog.Pin, artifact.Manifest, error) {
	m, err := f.restored.Manifest(ctx, mv)
	if errors.Is(err, fs.ErrNotExist) {
		return f.pinned[mv], artifact.Manifest{}, nil
	}
	return catalog.Pin{Module: mv, ZipSum: m.ZipSum, ModSum: m.ModSum}, m, err
}

func isRemoved(ctx context.Context, c *replicate.Catalog, mv module.Version) bool {
	return errors.As(c.Retention().CheckRemoved(ctx, mv), new(*artifact.RemovedError))
}

// add records as lost a version that has the hashes p in d, and have in the restored catalog. If d has
// only pinned it, m is nil.
func (f *lossFinder) add(ctx context.Context, d laterData, p, have catalog.Pin, m *artifact.Manifest) error {
	publisher, publisherErr := d.Provenance(ctx, p.Module)
	facts, factsErr := d.ModuleFacts(ctx, p.Module.Path, p.Module.Version)
	v := LostVersion{
		Module:     p.Module.Path,
		Version:    p.Module.Version,
		Sum:        p.ZipSum,
		GoModSum:   p.ModSum,
		Uploaded:   publisher.By != "",
		TagDeleted: isTagDeleted(facts, p.Module.Version),
		Removed:    isRemoved(ctx, d.Catalog, p.Module),
		Changed:    have != catalog.Pin{} && have != p,
		isOnlyPin:  m == nil,
	}
	if v.TagDeleted && f.untagged[p.Module.Path] == nil {
		f.untagged[p.Module.Path] = facts.Untagged
	}

	if m != nil && !v.Removed && d.isDataDir() {
		f.dataDir(d.name).private++
	}
	if m != nil && !v.Removed && d.hasFiles(ctx, *m) {
		v.Copy, v.route = d.name, d.route
	}

	if known, ok := f.lost[p.Module]; ok {
		v = known.completedBy(v)
	}
	f.lost[p.Module] = v
	return errors.Join(publisherErr, factsErr)
}

// completedBy adds what other data knows of the same content. After a restore, only the data from
// before it knows that a pinned version was uploaded, and has its files.
func (v LostVersion) completedBy(other LostVersion) LostVersion {
	if other.Sum != v.Sum || other.GoModSum != v.GoModSum {
		return v
	}

	if v.isOnlyPin {
		other.Removed = other.Removed || v.Removed
		other.TagDeleted = other.TagDeleted || v.TagDeleted
		return other
	}
	if v.Copy == "" {
		v.Copy, v.route = other.Copy, other.route
	}
	return v
}

// hasFiles reports whether the files of m can be read from d. Those of a backup are not verified.
func (d laterData) hasFiles(ctx context.Context, m artifact.Manifest) bool {
	if !d.isDataDir() {
		return !d.isDamaged
	}

	blobs, err := store.OpenReadOnly(d.name)
	if err != nil {
		return false
	}
	defer blobs.Close() // opened read-only, so the error can be ignored
	return !slices.ContainsFunc(blobsOf(m), func(use blobUse) bool { return blobs.Verify(ctx, use.ref) != nil })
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
