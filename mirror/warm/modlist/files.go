package modlist

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"modmirror/mirror/base/bounded"
)

// maxFile is the maximum size of an input file, in bytes.
const maxFile = 64 << 20

// Names of the files that [List.Load] looks for.
var (
	SumFiles   = []string{"go.sum", "go.work.sum"}
	BuildFiles = []string{"go.sum", "go.work.sum", "go.mod", "go.work"}
)

// ignoredDirs are the directories that [List.Load] does not search.
var ignoredDirs = []string{"vendor", "testdata", "node_modules", ".git"}

// Load adds the file at path, or stdin if path is "-". If path is a directory, Load searches it
// recursively for files with the given names. If path itself has one of those names, the other such
// files in its directory are added too, because a go.sum alone does not specify the toolchain.
func (l *List) Load(path string, stdin io.Reader, names []string) error {
	if path == "-" {
		return l.read("standard input", stdin)
	}

	fi, err := os.Stat(path)
	switch {
	case err != nil:
		return err
	case fi.IsDir():
		return l.loadTree(path, names)
	case !slices.Contains(names, filepath.Base(path)):
		return l.skipOrFail(l.loadFile(path))
	}

	for _, name := range names {
		err := l.loadFile(filepath.Join(filepath.Dir(path), name))
		if os.IsNotExist(err) {
			continue
		}
		if err := l.skipOrFail(err); err != nil {
			return err
		}
	}
	return nil
}

func (l *List) loadTree(dir string, names []string) error {
	found := false
	root := dir + string(filepath.Separator) // with the separator, WalkDir follows dir if it is a symlink
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if path == root {
			return err
		}
		if err != nil {
			return l.skipOrFail(err)
		}

		name := d.Name()
		switch {
		case d.IsDir() && slices.Contains(ignoredDirs, name):
			return fs.SkipDir
		case d.IsDir() || !slices.Contains(names, name):
			return nil
		}

		found = true
		return l.skipOrFail(l.loadFile(path))
	})
	if err == nil && !found {
		return fmt.Errorf("there is no %s below %s", strings.Join(names, " or "), dir)
	}
	return err
}

// skipOrFail reports err to l.Skip and returns nil. If l.Skip is nil, it returns err instead.
func (l *List) skipOrFail(err error) error {
	if err == nil || l.Skip == nil {
		return err
	}
	l.Skip(err)
	return nil
}

func (l *List) loadFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return l.read(path, f)
}

func (l *List) read(name string, r io.Reader) error {
	data, err := bounded.ReadAll(r, maxFile)
	if bounded.IsTooLarge(err) {
		return fmt.Errorf("%s is larger than %d MiB; split it", name, maxFile>>20)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	return l.Parse(name, data)
}
