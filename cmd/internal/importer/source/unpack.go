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

// unpacker writes the infos, go.mod files and zips of an archive into a directory. It creates no
// symbolic link, and nothing outside the directory.
type unpacker struct{ root *os.Root }

var (
	// unpackedModule matches a file of a module that the go command has unpacked. These are most of
	// a module cache, and their test data can look like a store.
	unpackedModule = regexp.MustCompile(`[^/]@v\d+\.\d+\.\d+[^/]*/`)
	// inModuleCache finds the downloads of a module cache, at any depth.
	inModuleCache = regexp.MustCompile(`(?:^|/)(cache/download/[^/]*\.[^/]*/.*)`)
)

// localName returns the name of an entry in the directory, or "" if the import does not read it.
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

// add unpacks an entry if the import reads it.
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

	if err := u.makeRoomFor(name); err != nil {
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
	_, err = io.Copy(f, io.LimitReader(r, limit+1)) // the extra byte makes the import report the file as too large
	err = errors.Join(err, f.Close())

	var inFile *fs.PathError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &inFile) && inFile.Op != "read":
		return cannotUnpack(err)
	}
	return damagedArchive(fmt.Errorf("%q: %w", entry, err))
}

// addHardLink unpacks an entry that has the content of an earlier one, as in a deduplicated store.
func (u *unpacker) addHardLink(entry, target string) error {
	name, from := localName(entry), localName(target)
	switch {
	case !isArtifact(name) || name == from:
		return nil
	case !isArtifact(from):
		return fmt.Errorf("%q is a hard link to a file that the import does not read; %w", entry, errUnpack)
	}

	if err := u.makeRoomFor(name); err != nil {
		return err
	}
	return cannotUnpack(u.root.Link(from, name))
}

// makeRoomFor creates the directory of a file, and removes an earlier file with the same name.
// Overwriting that file would also change its hard links.
func (u *unpacker) makeRoomFor(name string) error {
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
