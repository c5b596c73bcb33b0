package source

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// dirSource is a [Source] that reads from a directory. The layout is detected separately for each
// module, so one directory may mix several layouts.
type dirSource struct {
	root     string
	layout   string
	versions int
}

// OpenDir opens an Athens store, a module cache or a directory in GOPROXY layout, and counts its
// versions.
func OpenDir(ctx context.Context, root string) (Source, error) {
	d := &dirSource{root: root}
	for _, cacheDir := range []string{"cache/download", "pkg/mod/cache/download"} {
		if fi, err := os.Stat(filepath.Join(root, cacheDir)); err == nil && fi.IsDir() {
			d.root = filepath.Join(root, cacheDir)
			d.layout = "a module cache"
		}
	}

	var readErr error
	foundVersion := false
	d.walk(ctx, "", func(v Version) bool {
		d.versions++
		f, ok := v.Files.(dirFiles)
		if !ok {
			readErr = v.Err
			return true
		}

		foundVersion = true
		if d.layout == "" {
			d.layout = f.layout()
		}
		return true
	})

	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case foundVersion:
		return d, nil
	case readErr != nil:
		return nil, readErr
	}
	return nil, fmt.Errorf("%s %w", root, errNoVersions)
}

var errNoVersions = errors.New("has no module versions: expected MODULE/VERSION/source.zip, MODULE/@v/VERSION.zip, or a backup or data directory of modmirror")

func (d *dirSource) Describe() (string, int) { return d.layout, d.versions }
func (d *dirSource) Close() error            { return nil }

func (d *dirSource) Versions(ctx context.Context) iter.Seq2[Version, error] {
	return func(yield func(Version, error) bool) {
		more := true
		d.walk(ctx, "", func(v Version) bool {
			if f, ok := v.Files.(dirFiles); ok && v.Zip {
				v.Module = nameInZip(f.zip, v.Module)
			}
			more = yield(v, nil)
			return more
		})
		if more && ctx.Err() != nil {
			yield(Version{}, context.Cause(ctx))
		}
	}
}

// athensZip is the file name under which Athens stores a module zip.
const athensZip = "source.zip"

// walk yields the versions found under the subdirectory rel. It returns false if the walk should
// stop.
func (d *dirSource) walk(ctx context.Context, rel string, yield func(Version) bool) bool {
	fullPath := filepath.Join(d.root, rel)
	entries, err := os.ReadDir(fullPath)
	if err != nil {
		return yield(Version{Module: module.Version{Path: rel}, Err: err})
	}
	contents := dirContents{fullPath: fullPath, rel: rel, entries: entries}

	// Athens has a directory for each version.
	base := path.Base(rel)
	isLeaf := contents.has("go.mod") || contents.has(athensZip) || !slices.ContainsFunc(entries, fs.DirEntry.IsDir)
	if isVersion(unescape(base)) && isLeaf {
		return yield(contents.version(base, "go.mod", athensZip))
	}

	// The GOPROXY layout has one directory for all versions of a module.
	if unescape(base) == "@v" {
		return contents.yieldVersions(ctx, yield)
	}

	for _, entry := range entries {
		if ctx.Err() != nil || !d.walkEntry(ctx, rel, entry, yield) {
			return false
		}
	}
	return true
}

// walkEntry continues the walk with one entry of the given parent directory. It returns false if
// the walk should stop.
func (d *dirSource) walkEntry(ctx context.Context, parent string, entry fs.DirEntry, yield func(Version) bool) bool {
	name := entry.Name()
	isHidden := name[0] == '.'
	isUnpacked := strings.Index(name, "@") > 0 // the go command unpacks modules into MODULE@VERSION
	isReserved := parent == "" && (name == "sumdb" || name == "lost+found")
	if isHidden || isUnpacked || isReserved {
		return true
	}

	rel := path.Join(parent, name)
	if entry.IsDir() {
		return d.walk(ctx, rel, yield)
	}
	if entry.Type() != fs.ModeSymlink {
		return true
	}

	link := filepath.Join(d.root, rel)
	if target, err := os.Stat(link); err == nil && !target.IsDir() {
		return true
	}
	err := fmt.Errorf("%s is a symbolic link, which is not followed; import its target", link)
	return yield(Version{Module: module.Version{Path: rel}, Err: err})
}

// dirContents holds the entries of one directory in a store.
type dirContents struct {
	fullPath string
	rel      string        // the path relative to the root of the store
	entries  []fs.DirEntry // sorted by name
}

func (c dirContents) has(name string) bool {
	byName := func(e fs.DirEntry, name string) int { return strings.Compare(e.Name(), name) }
	_, ok := slices.BinarySearchFunc(c.entries, name, byName)
	return ok
}

// version returns the Version whose go.mod and zip have the given file names in this directory.
func (c dirContents) version(escapedVersion, modName, zipName string) Version {
	return Version{
		Module: module.Version{Path: modulePath(path.Dir(c.rel)), Version: unescape(escapedVersion)},
		Mod:    c.has(modName),
		Zip:    c.has(zipName),
		Files: dirFiles{
			info: filepath.Join(c.fullPath, escapedVersion+".info"),
			mod:  filepath.Join(c.fullPath, modName),
			zip:  filepath.Join(c.fullPath, zipName),
		},
	}
}

// yieldVersions yields each version in an "@v" directory. It returns false if the walk should stop.
func (c dirContents) yieldVersions(ctx context.Context, yield func(Version) bool) bool {
	for _, entry := range c.entries {
		if ctx.Err() != nil {
			return false
		}

		stem, ext, ok := cutFileName(entry.Name())
		if !ok {
			continue
		}
		if ext == ".mod" && c.has(stem+".zip") {
			continue // the version is yielded when the loop reaches its zip
		}
		if !yield(c.version(stem, stem+".mod", stem+".zip")) {
			return false
		}
	}
	return true
}

// modulePath returns the module path for a directory. It drops leading elements without a dot,
// which name a bucket or a repository instead of a host.
func modulePath(rel string) string {
	elems := strings.Split(unescape(rel), "/")
	host := slices.IndexFunc(elems, func(e string) bool { return strings.Contains(e, ".") })
	return strings.Join(elems[max(host, 0):], "/")
}

// nameInZip corrects mv, which was derived from directory names, using the name of the zip's first
// entry. It returns mv unchanged unless the two differ only in case or in leading path elements.
//
// Directory names can be wrong in both ways. A case-insensitive file system merges directories such
// as Azure and azure, and the operator may have specified a directory above or below the store's
// root.
func nameInZip(file string, mv module.Version) module.Version {
	f, _, err := openRegular(file)
	if err != nil {
		// The error is reported later, when the import opens the zip again.
		return mv
	}
	defer f.Close()

	// A zip begins with the local header of its first entry (APPNOTE.TXT, section 4.3.7).
	const (
		nameLenOffset = 26
		nameOffset    = 30
	)
	var head [1024]byte
	n, _ := io.ReadFull(f, head[:])
	if n < nameOffset {
		return mv
	}

	nameLen := int(binary.LittleEndian.Uint16(head[nameLenOffset:]))
	entryName := string(head[nameOffset:min(n, nameOffset+nameLen)])
	modPath, rest, _ := strings.Cut(entryName, "@")
	version, _, _ := strings.Cut(rest, "/")
	inside := module.Version{Path: modPath, Version: version}

	fromDir := strings.ToLower("/" + mv.String())
	fromZip := strings.ToLower("/" + inside.String())
	sameModule := strings.HasSuffix(fromDir, fromZip) || strings.HasSuffix(fromZip, fromDir)
	if sameModule && module.Check(modPath, version) == nil {
		return inside
	}
	return mv
}

// dirFiles implements [Files] for a version stored in a directory. Its fields are file paths.
type dirFiles struct{ info, mod, zip string }

// layout describes the kind of store that the files belong to.
func (d dirFiles) layout() string {
	if filepath.Base(d.zip) == athensZip {
		return "an Athens store"
	}
	return "a directory in GOPROXY layout"
}

func (d dirFiles) Read(_ context.Context, k artifact.Kind) ([]byte, error) {
	name := d.mod
	if k == artifact.Info {
		name = d.info
	}

	f, _, err := openRegular(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readSmall(f, k)
}

func (d dirFiles) OpenZip(context.Context) (*Zip, error) {
	f, size, err := openRegular(d.zip)
	if err != nil {
		return nil, err
	}
	return &Zip{File: f, Size: size}, nil
}

// IsInDir reports whether the files of v are in a directory, so that reading them needs no
// download.
func (v Version) IsInDir() bool {
	_, ok := v.Files.(dirFiles)
	return ok
}

// openRegular opens a regular file, and also returns its size. It checks the file's type first,
// because opening a named pipe would block.
func openRegular(name string) (*os.File, int64, error) {
	fi, err := os.Stat(name)
	if err != nil {
		return nil, 0, err
	}
	if !fi.Mode().IsRegular() {
		return nil, 0, fmt.Errorf("%s is not a regular file", name)
	}
	f, err := os.Open(name)
	return f, fi.Size(), err
}
