package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/store"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// backupDir is a directory with generations of backups. A writer must hold its lock.
type backupDir struct {
	path string
	mark string // expected content of the marker file; see backupMark
}

// oldTempPrefix marks the temporary files of earlier releases.
const oldTempPrefix = ".evidence-"

// generation is one backup in a directory.
type generation struct {
	name     string
	manifest Manifest
}

// openBackupDir locks a backup directory, checks that its marker file has the given content, and
// removes the leftovers of interrupted backups. An empty directory is initialized.
func openBackupDir(ctx context.Context, path, mark string) (d backupDir, lock io.Closer, err error) {
	d = backupDir{path, mark}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return d, nil, err
	}

	lock, err = replicate.Lock(path)
	if errors.Is(err, replicate.ErrLocked) {
		return d, nil, fmt.Errorf("another backup or restore uses %s: %w", path, err)
	}
	if err != nil {
		return d, nil, err
	}

	if err := d.prepare(ctx); err != nil {
		return d, nil, errors.Join(err, lock.Close())
	}
	return d, lock, nil
}

func (d backupDir) prepare(ctx context.Context) error {
	err := checkMark(ctx, d, d.mark)
	if errors.Is(err, fs.ErrNotExist) {
		temporary := func(name string) bool {
			return strings.Contains(name, disk.TempMark) || strings.HasPrefix(name, oldTempPrefix)
		}
		if empty, err := isEmptyDir(d.path, temporary); err != nil || !empty {
			return errors.Join(err, usageError("%s is not empty and is not a backup: name an empty directory", d.path))
		}
		err = disk.Replace(filepath.Join(d.path, backupMark), []byte(d.mark))
	}
	if err == nil {
		err = os.MkdirAll(d.generations(), 0o700)
	}
	if err != nil {
		return err
	}

	return errors.Join(removeMatches(filepath.Join(d.generations(), makingPrefix+"*")),
		removeMatches(filepath.Join(d.path, oldTempPrefix+"*")), disk.Sweep(d.path), disk.SyncDir(d.path))
}

// removeMatches removes all files and directories that match a glob pattern.
func removeMatches(pattern string) error {
	paths, err := filepath.Glob(pattern)
	for _, path := range paths {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

func (d backupDir) generations() string { return filepath.Join(d.path, generationsDir) }

// readFile reads at most limit+1 bytes of a file below dir. It does not follow symlinks.
func readFile(dir, name string, limit int64) ([]byte, error) {
	f, err := openRegular(dir, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, limit+1))
}

// openRegular opens a regular file below dir. It does not follow symlinks.
func openRegular(dir, name string) (*os.File, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()

	parts := strings.Split(filepath.ToSlash(name), "/")
	for i := range parts {
		at := filepath.Join(parts[:i+1]...)
		fi, err := root.Lstat(at)
		if err != nil {
			return nil, err
		}

		isLast := i == len(parts)-1
		hasRightType := isLast && fi.Mode().IsRegular() || !isLast && fi.IsDir()
		if !hasRightType {
			return nil, fmt.Errorf("%q has the type %v, which a backup cannot have there: %w",
				at, fi.Mode().Type(), artifact.ErrRefused)
		}
	}

	return root.Open(name)
}

func (d backupDir) generationNames(ctx context.Context) ([]string, error) {
	names, err := d.entries(ctx, generationsDir)
	return slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, makingPrefix) }), err
}

// listGenerations returns the complete generations, oldest first. A damaged manifest is an error.
func listGenerations(ctx context.Context, d files) (all []generation, err error) {
	names, err := d.generationNames(ctx)
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		g, err := readGeneration(ctx, d, name)
		if err != nil {
			return nil, err
		}
		all = append(all, g)
	}

	slices.SortFunc(all, func(a, b generation) int {
		return cmp.Or(cmp.Compare(a.manifest.Point.Index, b.manifest.Point.Index), cmp.Compare(a.name, b.name))
	})
	return all, nil
}

// readGeneration reads the manifest of a generation.
func readGeneration(ctx context.Context, d files, name string) (g generation, err error) {
	b, err := readAll(ctx, d, generationFile(name, manifestName), maxManifest)
	if err == nil {
		g.manifest, err = parseManifest(b)
	}
	if err != nil {
		return generation{}, fmt.Errorf("generation %q: %w", name, err)
	}
	return generation{name, g.manifest}, nil
}

func generationFile(generation, file string) string {
	return generationsDir + "/" + generation + "/" + file
}

// checkOrder returns an error if a new backup cannot follow the previous one, because it comes from
// another cluster, is older, or has diverged.
func checkOrder(last, next catalog.Point) error {
	switch {
	case next.Cluster != last.Cluster:
		return fmt.Errorf("the directory has backups of cluster %s, but this is cluster %s: name another directory",
			last.Cluster, next.Cluster)
	case next.Index < last.Index || next.Seq < last.Seq:
		return fmt.Errorf("the newest backup there ends at entry %d, and this node has only %d: it is behind, "+
			"so back up another node", last.Index, next.Index)
	case next.Seq == last.Seq && next.Root != last.Root:
		return fmt.Errorf("the newest backup there has the root %v of %d leaves, and this node %v: "+
			"the catalogs differ; run modmirror fsck", last.Root, last.Seq, next.Root)
	}
	return nil
}

// toDir adds a generation to a directory, unless the newest one is up to date.
func (m *maker) toDir(ctx context.Context, path string, keep int) (err error) {
	d, lock, err := openBackupDir(ctx, path, backupMarkText)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()

	making := filepath.Join(d.generations(), makingPrefix+rand.Text())
	return m.withCatalog(ctx, making, func(c *checkedCatalog) error { return m.writeDir(ctx, d, making, c, keep) })
}

// plainDir is a locked directory for unencrypted backups.
type plainDir interface {
	files

	// fill copies any blobs and tiles that c needs and that the directory does not have yet.
	fill(ctx context.Context, m *maker, c *checkedCatalog) error

	// publish adds a generation from the catalog in a local staging directory, and returns its
	// name. All blobs and tiles must already be durable.
	publish(ctx context.Context, making string, m Manifest) (string, error)

	removeGeneration(ctx context.Context, name string) error
}

func (m *maker) writeDir(ctx context.Context, d plainDir, making string, c *checkedCatalog, keep int) error {
	all, err := listGenerations(ctx, d)
	if err == nil && len(all) > 0 {
		err = checkOrder(all[len(all)-1].manifest.Point, c.manifest.Point)
	}
	if err != nil {
		return err
	}

	if err := d.fill(ctx, m, c); err != nil {
		return err
	}
	// Delete the blob list's temporary file from the staging directory, so that it does not end up
	// in the generation.
	if err := c.blobs.Close(); err != nil {
		return err
	}

	damaged, err := m.damagedCatalogs(ctx, d, all)
	if err != nil {
		return err
	}

	last := len(all) - 1
	if last >= 0 && all[last].manifest.Point == c.manifest.Point && !damaged[all[last].name] {
		m.report.Generation = all[last].name
		m.report.Manifest = all[last].manifest
		m.report.Unchanged = true
	} else {
		if m.report.Generation, err = d.publish(ctx, making, c.manifest); err != nil {
			return err
		}
		all = append(all, generation{m.report.Generation, c.manifest})
	}

	m.report.Removed, err = prune(ctx, d, all, keep)
	return err
}

// damagedCatalogs reports the existing backups whose catalog file is damaged and returns their
// names. An old catalog cannot be repaired, but the latest one can be replaced by making a new
// backup.
func (m *maker) damagedCatalogs(ctx context.Context, d files, all []generation) (map[string]bool, error) {
	found := map[string]bool{}
	for _, g := range all {
		damage, err := m.checkFile(ctx, d, generationFile(g.name, catalog.Name), g.manifest.Catalog)
		if err != nil {
			return nil, err
		}
		if damage != nil {
			found[g.name] = true
			m.reportDamage("generation %s cannot be restored, remove it: its %s is damaged: %v",
				g.name, catalog.Name, damage)
		}
	}
	return found, nil
}

func (d backupDir) fill(ctx context.Context, m *maker, c *checkedCatalog) (err error) {
	store, err := store.OpenToFill(d.path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	if err := m.fillStore(ctx, store, c.blobs); err != nil {
		return err
	}
	return m.collectTiles(ctx, d.path, c, nil)
}

// publish writes the manifest into the staging directory, and then renames the directory to its
// final name.
func (d backupDir) publish(_ context.Context, making string, m Manifest) (string, error) {
	text, err := m.encode()
	if err != nil {
		return "", err
	}
	if err := disk.Replace(filepath.Join(making, manifestName), text); err != nil {
		return "", err
	}

	name := m.Made.Format(nameTimeFormat)
	if err := os.Rename(making, filepath.Join(d.generations(), name)); err != nil {
		return "", err
	}
	return name, disk.SyncDir(d.generations())
}

func (d backupDir) removeGeneration(_ context.Context, name string) error {
	// Rename first, so that a crash cannot leave a half-deleted generation.
	gone := filepath.Join(d.generations(), makingPrefix+name)
	if err := os.Rename(filepath.Join(d.generations(), name), gone); err != nil {
		return err
	}
	return errors.Join(disk.SyncDir(d.generations()), os.RemoveAll(gone))
}

// prune removes the oldest generations until only the given number remain. It never deletes blobs,
// not even zips that the mirror has dropped or removed.
func prune(ctx context.Context, d plainDir, all []generation, keep int) (removed []string, err error) {
	if keep == 0 {
		return nil, nil
	}

	for _, g := range all[:max(0, len(all)-keep)] {
		if err := d.removeGeneration(ctx, g.name); err != nil {
			return removed, err
		}
		removed = append(removed, g.name)
	}
	return removed, nil
}
