package catalog

import (
	"bytes"
	"encoding/binary"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"modmirror/mirror/base/codec"
)

// FuzzSnapshot receives arbitrary bytes, or a real snapshot with a flipped bit. The snapshot is
// either refused or installed faithfully, and the process never crashes.
func FuzzSnapshot(f *testing.F) {
	good := branched(f)
	all, _ := dumpAndCheck(f, good)
	want := committedRows(all)
	f.Add([]byte(nil), uint32(0), byte(0))
	f.Add([]byte("text"), uint32(0), byte(0))
	f.Add([]byte(nil), uint32(2*4096+10), byte(1))
	f.Add([]byte(nil), uint32(2*4096+20), byte(0x80))
	f.Add(good[:8192], uint32(0), byte(0))
	f.Fuzz(func(t *testing.T, data []byte, at uint32, flip byte) {
		flipped := len(data) == 0
		if flipped {
			data = bytes.Clone(good)
			data[int(at)%len(data)] ^= flip
		}
		m := newMachine(t)
		path, err := m.receive(sealedStream(data), 1) // seal the data, or every input would fail at the seal check
		if err != nil {
			return
		}
		if err := m.catalog.Replace(path); err != nil {
			t.Fatal(err)
		}
		if got := dump(t, m.catalog); flipped && committedRows(got) != want {
			t.Errorf("the catalog differs:\n%s\nwant\n%s", got, want)
		}
	})
}

// committedRows returns the lines of a dump that can be verified: not listings or the applied
// index.
func committedRows(dump string) string {
	var out strings.Builder
	for line := range strings.Lines(dump) {
		if strings.ContainsAny(line[:2], "mbsct") && !strings.HasPrefix(line, "cfg") {
			out.WriteString(line)
		}
	}
	return out.String()
}

// FuzzRows parses arbitrary bytes as rows of each bucket. Every accepted row must be canonical.
func FuzzRows(f *testing.F) {
	m := privateMachine(f)
	buckets := slices.Concat(baseBuckets, privateBuckets)
	if err := m.catalog.View(func(s Tx) error {
		for i, name := range buckets {
			if err := s.bucket(name).ForEach(func(k, v []byte) error { f.Add(i, bytes.Clone(k), bytes.Clone(v)); return nil }); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, bucket int, k, v []byte) {
		if bucket < 0 || bucket >= len(buckets) {
			return
		}
		again, ok := rewritten(t, buckets[bucket], k, v)
		if ok && !bytes.Equal(again, v) {
			t.Errorf("row %s %q = %q is accepted, and would be written as %q", buckets[bucket], k, v, again)
		}
	})
}

// rewritten returns the new encoding of v, if v is accepted.
func rewritten(t *testing.T, bucket, k, v []byte) (again []byte, ok bool) {
	var err, encErr error
	switch string(bucket) {
	case string(bucketManifests):
		var row manifestRow
		if row, err = parseManifestRow(v); err == nil {
			again, encErr = row.AppendBinary(binary.AppendUvarint(nil, uint64(row.seq)))
		}
	case string(bucketInline):
		var row inlineRow
		if row, err = parseInlineRow(v); err == nil {
			again = append(binary.AppendUvarint([]byte{0}, uint64(row.seq)), row.data...)
		}
	case string(bucketHeads):
		var row headRow
		if row, err = parseHeadRow(k, v); err == nil {
			again = slices.Concat(row.Hash[:], row.stamp, row.note)
		}
	case string(bucketLog):
		var row logRow
		if row, err = parseLogRow(k, v); err == nil {
			again, encErr = row.encode()
		}
	case string(bucketForks):
		var row forkRow
		if row, err = parseForkRow(v); err == nil {
			again, encErr = appendFork([]byte{map[bool]byte{true: 1}[row.acked]}, row.Fork)
		}
	case string(bucketListings):
		d := codec.Decoder{Rest: v}
		l := decodeListing(&d)
		if err = d.End(); err == nil {
			again, encErr = appendListing(nil, l)
		}
	case string(bucketConfig):
		err = checkConfigRow(k, v)
		again = v
		if err == nil && bytes.Equal(k, keyMerkle) {
			var c compactTree
			c, err = parseCompact(v)
			again = c.encode()
		}
	default:
		return nil, false
	}
	if err == nil && encErr != nil {
		t.Errorf("row %s %q = %q is accepted, and cannot be written: %v", bucket, k, v, encErr)
	}
	return again, err == nil
}

// FuzzPages flips bytes of a catalog's file. If CheckPages accepts it, bbolt must not crash on it.
func FuzzPages(f *testing.F) {
	good := branched(f)
	f.Add(uint32(4096*3), []byte{1})
	f.Add(uint32(4096*4+8), []byte{0xff, 0xff, 0xff, 0xff})
	f.Add(uint32(24), []byte{1})
	f.Fuzz(func(t *testing.T, at uint32, turn []byte) {
		b := bytes.Clone(good)
		for i, c := range turn {
			b[(int(at)+i)%len(b)] ^= c
		}
		path := filepath.Join(t.TempDir(), "catalog.db")
		read := readDamaged(t, path, b)
		if walk := CheckPages(path); walk != nil && read == nil {
			t.Errorf("the walk says %v, and all the same everything is well", walk)
		}
	})
}
