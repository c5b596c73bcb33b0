package export

import (
	"bufio"
	"fmt"
	"io"
	"iter"
	"os"

	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror/artifact"
)

// file is a file of the bundle, with its offset in the spool.
type file = bundle.Entry

// onNode is a placeholder offset for zips, which are streamed from the node instead of being
// spooled.
const onNode = -1

// spool is a temporary file that holds a bundle's small files until its table of contents (the file
// CONTENTS) has been signed and the archive can be written.
type spool struct {
	file *os.File
	size int64
	err  error // the first write error
}

// add writes data to the spool, and appends an entry for it to files. If data is nil, it does
// nothing.
func (s *spool) add(files []file, p bundle.Place, data []byte) []file {
	if data == nil {
		return files
	}
	files = append(files, file{File: bundle.File{Name: p.Name(), Ref: artifact.RefOf(data)}, Offset: s.size})
	_, _ = s.Write(data) // Write records any error in s.err
	return files
}

// addContents writes the bundle's table of contents (the file CONTENTS), which lists the given
// files, to the spool.
func (s *spool) addContents(c bundle.Contents, files iter.Seq[file]) (file, error) {
	text := file{Offset: s.size}
	w := bufio.NewWriter(s)
	_, _ = w.Write(c.Text()) // Flush returns the error
	for f := range files {
		_, _ = w.Write(f.Line())
	}

	err := w.Flush()
	text.Size = s.size - text.Offset
	return text, err
}

func (s *spool) Write(p []byte) (int, error) {
	n, err := s.file.Write(p)
	s.size += int64(n)
	if err != nil && s.err == nil {
		s.err = fmt.Errorf("%w; if the disk is full, name another directory with --temp-dir", err)
	}
	return n, s.err
}

func (s *spool) open(f file) *io.SectionReader { return io.NewSectionReader(s.file, f.Offset, f.Size) }
