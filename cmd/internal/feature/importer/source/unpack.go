package source

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// unpacker extracts the .info, go.mod and zip files from an archive into a directory. It never
// creates symbolic links or writes outside that directory.
type unpacker struct{ root *os.Root }

var (
	// unpackedModule matches paths inside a module that the go command has unpacked. Such files are
	// skipped: they make up most of a module cache, and their test data could be mistaken for
	// modules to import.
	unpackedModule = regexp.MustCompile(`[^/]@v\d+\.\d+\.\d+[^/]*/`)
	// inModuleCache matches paths inside a module cache's download directory, wherever that is in
	// the archive.
	inModuleCache = regexp.MustCompile(`(?:^|/)(cache/download/[^/]*\.[^/]*/.*)`)
)

// localName returns the relative path to which an archive entry is extracted, or "" if the entry
// should be skipped.
func localName(name string) string {
	name = path.Clean("/" + strings.ReplaceAll(name, `\`, "/"))[1:] // like tar, drop a leading "/" and "../"
	if unpackedModule.MatchString(name) || strings.HasPrefix(name, "__MACOSX/") {
		return ""
	}
	if m := inModuleCache.FindStringSubmatch(name); m != nil {
		return m[1]
	}
	return name
}

func isArtifact(name string) bool {
	dir := unescape(path.Base(path.Dir(name)))
	return (dir == "@v" || isVersion(dir)) && slices.Contains([]string{".info", ".mod", ".zip"}, path.Ext(name))
}

// add extracts an archive entry if it is a version's .info, go.mod or zip file.
func (u *unpacker) add(entry string, mode fs.FileMode, open func() (io.ReadCloser, error)) error {
	name := localName(entry)
	isLink := mode&fs.ModeSymlink != 0
	switch {
	case mode.IsRegular() && path.Base(name) == catalog.Name:
		return fmt.Errorf("it contains a backup or a data directory of modmirror; %w", errUnpack)
	case isLink && (isArtifact(name) || strings.HasPrefix(name, "cache/download/")):
		return fmt.Errorf("%q is a symbolic link; pack the files themselves, with tar --dereference", entry)
	case !mode.IsRegular() || !isArtifact(name):
		return nil
	}

	r, err := open()
	if err != nil {
		return damagedArchive(err)
	}
	defer r.Close()

	if err := u.preparePath(name); err != nil {
		return err
	}
	f, err := u.root.Create(name)
	if err != nil {
		return cannotUnpack(err)
	}

	limit := artifact.Zip.Limit()
	if path.Ext(name) != ".zip" {
		limit = artifact.Mod.Limit()
	}
	// Copy one byte more than the limit, so that the import later reports an oversized file as too
	// large.
	_, err = io.Copy(f, io.LimitReader(r, limit+1))
	err = errors.Join(err, f.Close())

	var pathErr *fs.PathError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &pathErr) && pathErr.Op != "read":
		return cannotUnpack(err)
	}
	return damagedArchive(fmt.Errorf("%q: %w", entry, err))
}

// addHardLink extracts a tar entry that is a hard link to an earlier entry. Such links occur in
// archives of deduplicated stores.
func (u *unpacker) addHardLink(entry, target string) error {
	name, from := localName(entry), localName(target)
	switch {
	case !isArtifact(name) || name == from:
		return nil
	case !isArtifact(from):
		return fmt.Errorf("%q is a hard link to a file that the import does not read; %w", entry, errUnpack)
	}

	if err := u.preparePath(name); err != nil {
		return err
	}
	return cannotUnpack(u.root.Link(from, name))
}

// preparePath creates the directory of a file, and removes an earlier file with the same name.
// Overwriting that file in place would also change every file that is hard-linked to it.
func (u *unpacker) preparePath(name string) error {
	if err := u.root.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return cannotUnpack(err)
	}
	return cannotUnpack(u.root.MkdirAll(path.Dir(name), 0o700))
}

func cannotUnpack(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("unpack: %w; if the disk is full, name another directory with --temp-dir", err)
}
