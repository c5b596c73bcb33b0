package bundle

import (
	"encoding/binary"
	"iter"

	"modmirror/mirror/artifact"
)

// Entry locates a [File] within an archive or temporary file.
type Entry struct {
	File
	Offset int64
}

// Index is a [Table] that maps file names to entries. Each value holds the offset and the size, as
// big-endian 8-byte integers, followed by the digest.
type Index struct{ *Table }

// NewIndex returns an empty Index whose temporary file will be in dir. The caller must call Close.
func NewIndex(dir string) Index { return Index{NewTable(dir)} }

// Add appends an entry.
func (x Index) Add(e Entry) {
	value := binary.BigEndian.AppendUint64(make([]byte, 0, 16+len(e.Digest)), uint64(e.Offset))
	value = binary.BigEndian.AppendUint64(value, uint64(e.Size))
	x.Put(e.Name, append(value, e.Digest[:]...))
}

// Find returns the newest entry with this name.
func (x Index) Find(name string) (Entry, bool) {
	value, ok := x.Get(name)
	if !ok {
		return Entry{}, false
	}
	return parseEntry(name, value), true
}

// Entries yields the entries that were added between two positions, as returned by [Table.End].
func (x Index) Entries(from, to int64) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for name, value := range x.Range(from, to) {
			if !yield(parseEntry(name, value)) {
				return
			}
		}
	}
}

func parseEntry(name string, value []byte) Entry {
	ref := artifact.Ref{Size: int64(binary.BigEndian.Uint64(value[8:])), Digest: artifact.Digest(value[16:])}
	return Entry{File: File{Name: name, Ref: ref}, Offset: int64(binary.BigEndian.Uint64(value))}
}
