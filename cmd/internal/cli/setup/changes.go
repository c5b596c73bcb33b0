package setup

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// fileState is what an installation can change about a file. It is zero if the file is missing.
type fileState struct {
	text     string
	mode     fs.FileMode
	uid, gid uint32
}

func stateOf(file string) (s fileState) {
	if info, err := os.Stat(file); err == nil {
		s.text, _ = readText(file) // an unreadable file counts as empty
		s.mode = info.Mode()
		s.uid, s.gid = ownerOf(info)
	}
	return s
}

// watchFiles notes the state of the files that an installation may change, on the machine and in
// the setup directory. The function that it returns lists those that have changed since.
func (m *Machine) watchFiles(d *directory) (changed func() []string, err error) {
	dir, err := filepath.Abs(d.path)
	if err != nil {
		return nil, err
	}

	var files []string
	for _, name := range d.names() {
		files = append(files, m.path(name))
	}
	for _, name := range append(d.names(), clusterIDName) {
		files = append(files, filepath.Join(dir, name))
	}

	before := map[string]fileState{}
	for _, file := range files {
		before[file] = stateOf(file)
	}

	isUnchanged := func(file string) bool { return stateOf(file) == before[file] }
	return func() []string { return slices.DeleteFunc(slices.Clone(files), isUnchanged) }, nil
}
