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

// dir is a [Source] that reads from a directory. The layout is detected separately for each module,
// so one directory may mix several layouts.
type dir struct {
	root     string
	layout   string
	versions int
}

// OpenDir opens a store in a directory, and counts its versions.
func OpenDir(ctx context.Context, root string) (Source, error) {
	d := &dir{root: root}
	for _, below := range []string{"cache/download", "pkg/mod/cache/download"} {
		if fi, err := os.Stat(filepath.Join(root, below)); err == nil && fi.IsDir() {
			d.root, d.layout = filepath.Join(root, below), "a module cache"
		}
	}

	var unreadable error
	readable := false
	d.walk(ctx, "", func(v Version) bool {
		d.versions++
		f, ok := v.Files.(dirFiles)
		readable = readable || ok
		switch {
		case !ok:
			unreadable = v.Err
		case d.layout != "":
		case filepath.Base(f.zip) == athensZip:
			d.layout = "an Athens store"
		default:
			d.layout = "a directory in GOPROXY layout"
		}
		return true
	})

	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case readable:
		return d, nil
	case unreadable != nil:
		return nil, unreadable
	}
	return nil, fmt.Errorf("%s %w", root, errNoVersions)
}

var errNoVersions = errors.New("has no module versions: expected MODULE/VERSION/source.zip, MODULE/@v/VERSION.zip, or a backup of modmirror")

func (d *dir) Describe() (string, int) { return d.layout, d.versions }
func (d *dir) Close() error            { return nil }

func (d *dir) Versions(ctx context.Context) iter.Seq2[Version, error] {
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

const athensZip = "source.zip"

// walk yields the versions found under the subdirectory rel. It returns false if the walk should
// stop.
func (d *dir) walk(ctx context.Context, rel string, yield func(Version) bool) bool {
	at := filepath.Join(d.root, rel)
	entries, err := os.ReadDir(at)
	if err != nil {
		return yield(Version{Module: module.Version{Path: rel}, Err: err})
	}

	has := func(name string) bool {
		byName := func(e fs.DirEntry, name string) int { return strings.Compare(e.Name(), name) }
		_, ok := slices.BinarySearchFunc(entries, name, byName)
		return ok
	}
	found := func(version, mod, zip string) bool {
		mv := module.Version{Path: modulePath(path.Dir(rel)), Version: unescape(version)}
		return yield(Version{Module: mv, Mod: has(mod), Zip: has(zip),
			Files: dirFiles{filepath.Join(at, version+".info"), filepath.Join(at, mod), filepath.Join(at, zip)}})
	}

	// Athens has a directory for each version.
	base := path.Base(rel)
	isLeaf := has("go.mod") || has(athensZip) || !slices.ContainsFunc(entries, fs.DirEntry.IsDir)
	if isVersion(unescape(base)) && isLeaf {
		return found(base, "go.mod", athensZip)
	}

	for _, e := range entries {
		name, more := e.Name(), ctx.Err() == nil
		switch {
		case !more:
		case unescape(base) == "@v":
			if stem, ext, ok := cutFileName(name); ok && (ext == ".zip" || !has(stem+".zip")) {
				more = found(stem, stem+".mod", stem+".zip")
			}
		case name[0] == '.', strings.Index(name, "@") > 0:
			// Skip hidden files, and the MODULE@VERSION directories into which the go command unpacks
			// modules.
		case rel == "" && (name == "sumdb" || name == "lost+found"):
		case e.IsDir():
			more = d.walk(ctx, path.Join(rel, name), yield)
		case e.Type() == fs.ModeSymlink:
			if fi, err := os.Stat(filepath.Join(at, name)); err != nil || fi.IsDir() {
				more = yield(Version{Module: module.Version{Path: path.Join(rel, name)},
					Err: fmt.Errorf("%s is a symbolic link, which is not followed; import its target", filepath.Join(at, name))})
			}
		}
		if !more {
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

	const nameLength, name = 26, 30 // offsets in a local file header (APPNOTE.TXT, 4.3.7)
	var head [1024]byte
	n, _ := io.ReadFull(f, head[:])
	if n < name {
		return mv
	}

	nameEnd := min(n, name+int(binary.LittleEndian.Uint16(head[nameLength:])))
	modPath, rest, _ := strings.Cut(string(head[name:nameEnd]), "@")
	version, _, _ := strings.Cut(rest, "/")
	inside := module.Version{Path: modPath, Version: version}

	a, b := strings.ToLower("/"+mv.String()), strings.ToLower("/"+inside.String())
	if (strings.HasSuffix(a, b) || strings.HasSuffix(b, a)) && module.Check(modPath, version) == nil {
		return inside
	}
	return mv
}

// dirFiles implements [Files] for a version stored in a directory. Its fields are file paths.
type dirFiles struct{ info, mod, zip string }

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

// IsInDir reports whether the files of v are in a directory, so that reading them needs no download.
func (v Version) IsInDir() bool {
	_, ok := v.Files.(dirFiles)
	return ok
}

// openRegular opens a regular file. Opening a named pipe would block.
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
