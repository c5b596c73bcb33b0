package modlist

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// maxFile bounds a file, in bytes.
const maxFile = 64 << 20

// Names of the files that [List.Load] looks for.
var (
	SumFiles   = []string{"go.sum", "go.work.sum"}
	BuildFiles = []string{"go.sum", "go.work.sum", "go.mod", "go.work"}
)

// Load adds a file, or stdin if path is "-". For a directory, it adds all files below it that have
// one of the names. A file with such a name also adds its siblings, because a go.sum does not say
// which toolchain its build needs.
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
		return l.skip(l.loadFile(path))
	}

	for _, name := range names {
		if err := l.loadFile(filepath.Join(filepath.Dir(path), name)); !os.IsNotExist(err) && l.skip(err) != nil {
			return err
		}
	}
	return nil
}

func (l *List) loadTree(dir string, names []string) error {
	found := false
	root := dir + string(filepath.Separator) // follows a link
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if path == root {
			return err
		} else if err != nil {
			return l.skip(err)
		}

		switch name := d.Name(); {
		case d.IsDir() && (name == "vendor" || name == "testdata" || name == "node_modules" || name == ".git"):
			return fs.SkipDir
		case d.IsDir() || !slices.Contains(names, name):
			return nil
		}

		found = true
		return l.skip(l.loadFile(path))
	})
	if err == nil && !found {
		return fmt.Errorf("there is no %s below %s", strings.Join(names, " or "), dir)
	}
	return err
}

// skip passes err to l.Skip, or returns it if there is none.
func (l *List) skip(err error) error {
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
	data, err := io.ReadAll(io.LimitReader(r, maxFile+1))
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	if len(data) > maxFile {
		return fmt.Errorf("%s is larger than %d MiB; split it", name, maxFile>>20)
	}
	return l.Parse(name, data)
}
