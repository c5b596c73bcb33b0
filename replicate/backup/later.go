package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// Besides the state that it restores, a restore reads every catalog within reach that may know of
// later changes. This file finds them, and passes them to [comparison.compare] one at a time. Damage
// may be the reason for the restore, so an unreadable catalog is reported, and never fails it.

// An origin says where a restore has found a catalog.
type origin int

const (
	replacedData origin = iota // this restore has moved it aside
	earlierData                // an earlier restore has moved it aside
	laterBackup                // a later generation or restore point of the backup
	liveBucket                 // the continuous backup, in a restore from another one
	// otherNode is a node that the restore does not replace, such as production beside a test. It
	// loses nothing, so only its revocations count.
	otherNode
)

// laterData is a catalog that may have changes that the restored one lacks.
type laterData struct {
	*replicate.Catalog
	origin    origin
	name      string     // for messages; the path of a data directory
	isDamaged bool       // it may lack rows
	route     *copyRoute // never nil, except for [otherNode]
}

// A copyRoute says how an operator gets at the versions of later data.
type copyRoute struct {
	source     string    // a data directory or a backup
	isDirect   bool      // modmirror import reads them from source, without a restore
	generation string    // in a backup with generations
	at         time.Time // in a continuous backup, whose latest state will be that of the restored cluster
}

func directRoute(source string) *copyRoute { return &copyRoute{source: source, isDirect: true} }

func (d laterData) isDataDir() bool { return d.origin == replacedData || d.origin == earlierData }

// compareAll compares all later data. If two catalogs disagree about a version, the first one wins.
func (k *comparison) compareAll(ctx context.Context, src restoreSource) {
	r := k.restore
	if r.old != nil {
		dir := r.report.Replaced
		isDamaged := len(r.report.OldUnread) > 0
		k.note(dir, k.compare(ctx, laterData{r.old, replacedData, dir, isDamaged, directRoute(dir)}))
	} else if r.report.Replaced != "" {
		k.unread = append(k.unread, printable.Text(r.report.Replaced)+", which cannot be read")
	}

	earlier := subdirsWith(r.Dir, asidePrefix)
	earlier = slices.DeleteFunc(earlier, func(dir string) bool { return dir == r.report.Replaced })
	for _, dir := range earlier {
		k.note(dir, k.compareDataDir(ctx, earlierData, dir))
	}

	if s, ok := src.(*continuousSource); ok {
		k.compareContinuous(ctx, s)
	} else if !r.isDrill {
		k.compareLaterGenerations(ctx, src)
		k.compareLiveBucket(ctx)
	}

	if !r.isDrill {
		k.compareOtherNodes(ctx, earlier)
	}
}

// subdirsWith returns the directories in dir whose names are the prefix and a time, the newest first.
func subdirsWith(dir, prefix string) (found []string) {
	entries, _ := os.ReadDir(dir) // opening the catalog in dir reports the error
	for _, e := range slices.Backward(entries) {
		if e.IsDir() && strings.HasPrefix(e.Name(), prefix) {
			found = append(found, filepath.Join(dir, e.Name()))
		}
	}
	return found
}

// note reports that some later data cannot be read, if err is not nil.
func (k *comparison) note(name string, err error) {
	if err != nil {
		k.unread = append(k.unread, printable.Text(fmt.Sprintf("%s, which cannot be read: %v", name, err)))
	}
}

func (k *comparison) compareDataDir(ctx context.Context, from origin, dir string) error {
	applied, err := OpenCatalog(dir)
	if err != nil {
		return err
	}
	defer applied.Close() // opened read-only, so the error can be ignored

	path := k.scratchFile()
	defer os.Remove(path)
	last, logErr := applied.AtLastEntry(path)
	if logErr != nil {
		last = applied
	}
	if last != applied {
		defer last.Close()
	}
	return errors.Join(logErr, k.compare(ctx, laterData{last, from, dir, logErr != nil, directRoute(dir)}))
}

func (k *comparison) scratchFile() string { return filepath.Join(k.work, "later-"+catalog.Name) }

// compareDownload compares the catalog that download writes to a new file. A file that fails its
// checksum is compared too, because each of its rows has a checksum of its own.
func (k *comparison) compareDownload(ctx context.Context, d laterData, download func(path string) error) error {
	path := k.scratchFile()
	defer os.Remove(path)

	damage := download(path)
	if damage != nil && !errors.Is(damage, artifact.ErrVerification) {
		return damage
	}
	if damage != nil {
		d.isDamaged = true
	}

	var err error
	if d.Catalog, err = replicate.OpenCatalogFile(path); err != nil {
		return cmp.Or(damage, err)
	}
	defer d.Close() // opened read-only, so the error can be ignored
	return cmp.Or(damage, k.compare(ctx, d))
}

// compareContinuous compares the end of the backup that is restored, and of the one that continues
// it at another address.
func (k *comparison) compareContinuous(ctx context.Context, s *continuousSource) {
	end := laterData{Catalog: s.latestCatalog, origin: laterBackup, name: s.String()}
	end.route = &copyRoute{source: s.String(), at: s.span.Last}
	switch {
	case s.latestErr != nil:
		k.note(end.name, s.latestErr)
		k.compareSalvaged(ctx, end, s.store)
	case s.latestCatalog != nil:
		k.note(end.name, k.compare(ctx, end))
	default:
		k.hasEndOfBucket = true
	}
	if s.at.IsZero() || k.restore.isDrill {
		return
	}

	next, address, err := continuous.Newest(ctx, s.store, s.openOther)
	if err == nil && address != s.String() {
		err = k.compareBucket(ctx, laterBackup, next)
	}
	k.hasEndOfBucket = k.hasEndOfBucket && err == nil
	k.note(address, err)
}

// compareLiveBucket compares the continuous backup of the mirror whose other backup is restored.
func (k *comparison) compareLiveBucket(ctx context.Context) {
	r := k.restore
	addresses := slices.Compact([]string{r.report.LiveBucket, k.laterBucket})
	addresses = slices.DeleteFunc(addresses, func(address string) bool { return address == "" })
	if len(addresses) == 0 && !k.hasEndOfMirror {
		k.unread = append(k.unread, "the time after the newest backup")
	}

	for _, address := range addresses {
		if address == r.report.LiveBucket && r.liveBucketErr != nil { // do not wait for it again
			k.note(address, r.liveBucketErr)
			continue
		}

		store, err := r.openContinuous(ctx, address)
		if err == nil {
			store, _, err = continuous.Newest(ctx, store, r.OpenBucket)
		}
		if err == nil {
			err = k.compareBucket(ctx, liveBucket, store)
		}
		k.note(address, err)
	}
}

func (k *comparison) compareBucket(ctx context.Context, from origin, store bucket.Store) error {
	d := laterData{origin: from, name: store.String(), route: &copyRoute{source: store.String()}}
	err := k.compareDownload(ctx, d, func(path string) error {
		end, err := continuous.WriteCatalog(ctx, store, time.Time{}, path)
		d.route.at = end.Time
		return err
	})
	if errors.Is(err, artifact.ErrDamaged) {
		k.compareSalvaged(ctx, d, store)
	}
	return err
}

// compareSalvaged compares what is left of a continuous backup. The caller reports its damage.
func (k *comparison) compareSalvaged(ctx context.Context, d laterData, store bucket.Store) {
	d.isDamaged = true
	_ = k.compareDownload(ctx, d, func(path string) error { return continuous.Salvage(ctx, store, path) })
}

// compareLaterGenerations compares the generations after the restored one, from the newest back to
// the first that is intact.
func (k *comparison) compareLaterGenerations(ctx context.Context, src restoreSource) {
	all, err := laterGenerations(ctx, src)
	k.note("the later generations", err)

	for i, g := range all {
		d := laterData{origin: laterBackup, name: fmt.Sprintf("generation %s of %s", g.name, src)}
		isNewest := i == 0
		d.route = &copyRoute{source: k.restore.From, generation: g.name, isDirect: isNewest && k.restore.Bucket == nil}

		err := k.compareDownload(ctx, d, func(path string) error { return g.download(ctx, path) })
		if err == nil {
			return
		}
		k.note(d.name, err)
	}
}

// compareOtherNodes compares the running cluster, the stopped node of this machine, and the nodes
// that were reset in the replaced directories.
func (k *comparison) compareOtherNodes(ctx context.Context, earlier []string) {
	r := k.restore
	if r.WithRunning != nil {
		err := r.WithRunning(ctx, r.report, func(n Node) error {
			d := laterData{origin: otherNode, name: n.String()}
			return k.compareDownload(ctx, d, func(path string) error { return receiveFrom(ctx, n, path) })
		})
		k.note("the running cluster", err)
	}

	var dirs []string
	if r.NodeDir != "" {
		dirs = append(dirs, r.NodeDir)
	}
	if r.report.Replaced != "" {
		earlier = slices.Insert(earlier, 0, r.report.Replaced)
	}
	for _, dir := range earlier {
		dirs = append(dirs, subdirsWith(dir, resetPrefix)...)
	}

	// An error is no news: the node may run or be absent, and damage is the usual reason for a reset.
	for _, dir := range dirs {
		_ = k.compareDataDir(ctx, otherNode, dir)
	}
}
