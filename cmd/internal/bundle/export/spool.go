package export

import (
	"fmt"
	"io"
	"os"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/bundle"
	"modmirror/mirror/artifact"
)

// file is a file of the bundle, and where its bytes are.
type file struct {
	bundle.File
	offset int64           // in the spool
	zip    *module.Version // if set, the node has the bytes instead
}

// spool keeps the small files on disk until their list of contents is signed.
type spool struct {
	file *os.File
	size int64
	err  error // the first one
}

// add stores data, and appends its file to files. It ignores nil data.
func (s *spool) add(files []file, p bundle.Place, data []byte) []file {
	if data == nil {
		return files
	}
	files = append(files, file{File: bundle.File{Name: p.Name(), Ref: artifact.RefOf(data)}, offset: s.size})
	_, _ = s.Write(data) // s.err has the error
	return files
}

func (s *spool) Write(p []byte) (int, error) {
	n, err := s.file.Write(p)
	if s.size += int64(n); err != nil && s.err == nil {
		s.err = fmt.Errorf("%w; if the disk is full, name another directory with --temp-dir", err)
	}
	return n, s.err
}

func (s *spool) open(f file) io.Reader { return io.NewSectionReader(s.file, f.offset, f.Size) }
