package resolve

import (
	"archive/zip"
	"context"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
)

// directories knows the directories in the zips of held versions.
type directories struct {
	Catalog
	config *Config
	memory *lru.Cache[string, map[string]bool] // by path@version, or by path for the newest version
}

const (
	dirsBytes = 8 << 20 // bounds directories.memory
	dirCost   = 32      // approximate bytes of a directory besides its name
)

// isAskedAbout reports whether the go command asks about mv because of a stored module. That is so
// if the path of mv is a directory in the module's zip at the same version, or is above the
// module.
func (d *directories) isAskedAbout(ctx context.Context, mv module.Version) bool {
	if d.isInStored(ctx, mv) {
		return true
	}
	below, err := d.Index.Modules(ctx, mv.Path+"/", "", 1)
	return err == nil && len(below) > 0
}

// isInStored reports whether the path of mv is a directory in a held module at the same version.
func (d *directories) isInStored(ctx context.Context, mv module.Version) bool {
	for i := strings.LastIndexByte(mv.Path, '/'); i > 0; i = strings.LastIndexByte(mv.Path[:i], '/') {
		if d.has(ctx, module.Version{Path: mv.Path[:i], Version: mv.Version}, mv.Path[i+1:]) {
			return true
		}
	}
	return false
}

// has reports whether the zip of a held version has a directory. An empty version means the
// newest.
func (d *directories) has(ctx context.Context, mv module.Version, dir string) bool {
	mv = d.resolveLocally(ctx, mv)
	key := mv.String()
	dirs, ok := d.memory.Get(key)
	if !ok {
		ttl, cost := RetryWait, int64(0) // for a version that is not held; forget ends it earlier
		if man, ok := d.heldManifest(ctx, mv); ok {
			if dirs = d.read(ctx, man); dirs != nil {
				ttl = 0
			}
		}
		for dir := range dirs {
			cost += int64(len(dir)) + dirCost
		}
		d.memory.Put(key, dirs, cost, ttl)
	}
	return dirs[dir]
}

// read returns the first 4 MiB of the directories in the zip of man, or nil if it is unavailable.
func (d *directories) read(ctx context.Context, man artifact.Manifest) map[string]bool {
	f, err := d.config.OpenZip(ctx, man)
	if err != nil || f == nil {
		return nil
	}
	defer f.Close()

	done, err := d.config.Flights.Checks.Take(ctx) // a large zip takes a processor for milliseconds
	if err != nil {
		return nil
	}
	defer done()

	release, err := artifact.ReserveZip(ctx, f, man.Zip.Size)
	if err != nil {
		return nil
	}
	defer release()

	z, err := zip.NewReader(f, man.Zip.Size)
	if err != nil {
		return nil
	}

	// A result that is too large for the cache would be read again for each request.
	dirs, root, left := make(map[string]bool), man.Module.String()+"/", dirsBytes/2
	for _, file := range z.File {
		dir := strings.TrimPrefix(file.Name, root)
		for i := strings.LastIndexByte(dir, '/'); i > 0; i = strings.LastIndexByte(dir, '/') {
			if dir = dir[:i]; dirs[dir] {
				break
			}
			if left -= len(dir) + dirCost; left < 0 {
				return dirs
			}
			dirs[strings.Clone(dir)] = true
		}
	}
	return dirs
}

func (d *directories) forget(mv module.Version) {
	d.memory.Delete(mv.Path)
	d.memory.Delete(mv.String())
}
