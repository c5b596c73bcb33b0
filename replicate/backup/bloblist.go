package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// blobUse is an artifact that is stored as a blob.
type blobUse struct {
	module module.Version
	kind   artifact.Kind
	ref    artifact.Ref
	sum    string // the go.sum hash; "" for an .info file
}

func (u blobUse) String() string { return fmt.Sprintf("%s of %s", u.kind, u.module) }

// blobsOf returns those artifacts of m that are stored as blobs rather than inside the catalog.
func blobsOf(m artifact.Manifest) []blobUse {
	all := []blobUse{
		{module: m.Module, kind: artifact.Info, ref: m.Info},
		{module: m.Module, kind: artifact.Mod, ref: m.Mod, sum: m.ModSum},
		{module: m.Module, kind: artifact.Zip, ref: m.Zip, sum: m.ZipSum},
	}
	return slices.DeleteFunc(all, func(u blobUse) bool { return u.ref.IsZero() || !u.kind.IsBlob(u.ref.Size) })
}

// listedBlob is one digest in a [blobList].
type listedBlob struct {
	// The embedded blobUse is a copy of uses[0]. It identifies the blob in messages.
	blobUse
	uses []blobUse // all artifacts with this digest, since versions can share a go.mod
	// index is the blob's position in the list. Each preceding blob takes up one position per
	// artifact that uses it, so indexes may have gaps.
	index int
}

// blobList lists blobs, each once, in the order of their digests. The caller adds all versions,
// calls finish, and may then read the list from several goroutines.
//
// A catalog can refer to millions of blobs, so the list is a temporary file with a line for each
// [blobUse], and only an 8-byte key per line is kept in memory.
type blobList struct {
	file *os.File // nil after Close
	out  *bufio.Writer
	size int64 // the length of the file
	keys []lineKey
	sum  Sum // set by finish
}

// lineKey locates a line in the temporary file of a [blobList]. It holds the first three bytes of
// the digest of the blob on that line, followed by the line's offset in the file.
type lineKey uint64

const offsetBits = 40

func keyOf(d artifact.Digest, offset int64) lineKey {
	prefix := lineKey(d[0])<<16 | lineKey(d[1])<<8 | lineKey(d[2])
	return prefix<<offsetBits | lineKey(offset)
}

func (k lineKey) prefix() uint64 { return uint64(k >> offsetBits) }
func (k lineKey) offset() int64  { return int64(k % (1 << offsetBits)) }

// newBlobList returns an empty list, backed by a temporary file in dir that Close removes.
func newBlobList(dir string) (*blobList, error) {
	f, err := os.CreateTemp(dir, "blobs-")
	if err != nil {
		return nil, err
	}
	return &blobList{file: f, out: bufio.NewWriter(f)}, nil
}

// Close removes the file. A second call does nothing.
func (l *blobList) Close() error {
	f := l.file
	if f == nil {
		return nil
	}

	l.file = nil
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

// add adds the blobs of m, which must be valid.
func (l *blobList) add(m artifact.Manifest) error {
	for _, u := range blobsOf(m) {
		if u.ref.Size > artifact.MaxZip {
			return fmt.Errorf("%s has %d bytes: %w", u, u.ref.Size, artifact.ErrVerification)
		}

		n, err := fmt.Fprintln(l.out, u.ref.Digest, u.ref.Size, int(u.kind), u.module.Path, u.module.Version, u.sum)
		if err != nil {
			return err
		}
		l.keys = append(l.keys, keyOf(u.ref.Digest, l.size))
		l.size += int64(n)
	}
	return nil
}

// finish sorts the list, and computes its checksum.
func (l *blobList) finish() error {
	if err := l.out.Flush(); err != nil {
		return err
	}
	slices.Sort(l.keys)

	h := sha256.New()
	for b, err := range l.all() {
		if err != nil {
			return err
		}
		l.sum.Files++
		// If manifests disagree about a blob's size, verifying the blob fails later.
		l.sum.Bytes += b.ref.Size
		fmt.Fprintf(h, "%s %d\n", b.ref.Digest, b.ref.Size)
	}

	l.sum.SHA256 = hexOf(h)
	return nil
}

// indexLimit returns an upper bound for listedBlob.index, so that a slice can hold a value per
// blob.
func (l *blobList) indexLimit() int { return len(l.keys) }

// all yields the blobs in the order of their digests. It stops after an error.
func (l *blobList) all() iter.Seq2[listedBlob, error] {
	return func(yield func(listedBlob, error) bool) {
		for next := 0; next < len(l.keys); {
			group, err := l.readGroup(next)
			if err != nil {
				yield(listedBlob{}, err)
				return
			}

			for _, b := range group {
				if !yield(b, nil) {
					return
				}
				next += len(b.uses)
			}
		}
	}
}

// find returns the blob with the digest d, if it is in the list.
func (l *blobList) find(d artifact.Digest) (b listedBlob, found bool, err error) {
	first, _ := slices.BinarySearch(l.keys, keyOf(d, 0))
	group, err := l.readGroup(first)
	for _, b := range group {
		if b.ref.Digest == d {
			return b, true, nil
		}
	}
	return listedBlob{}, false, err
}

// lookup returns the list entry for an artifact. It fails if the artifact was never added.
func (l *blobList) lookup(use blobUse) (listedBlob, error) {
	b, found, err := l.find(use.ref.Digest)
	if err == nil && !found {
		err = fmt.Errorf("%s is not among the blobs of the catalog: %w", use, artifact.ErrDamaged)
	}
	return b, err
}

// readGroup returns the blobs that share the digest prefix of l.keys[first], sorted by digest.
// Usually there is only one.
func (l *blobList) readGroup(first int) (group []listedBlob, err error) {
	var uses []blobUse
	for _, k := range l.keys[first:] {
		if k.prefix() != l.keys[first].prefix() {
			break
		}
		u, err := l.readLine(k.offset())
		if err != nil {
			return nil, fmt.Errorf("read the temporary list of blobs: %w", err)
		}
		uses = append(uses, u)
	}
	slices.SortStableFunc(uses, func(a, b blobUse) int { return bytes.Compare(a.ref.Digest[:], b.ref.Digest[:]) })

	for i, u := range uses {
		if i == 0 || u.ref.Digest != uses[i-1].ref.Digest {
			group = append(group, listedBlob{blobUse: u, index: first + i})
		}
		last := &group[len(group)-1]
		last.uses = append(last.uses, u)
	}
	return group, nil
}

func (l *blobList) readLine(offset int64) (blobUse, error) {
	const usualLine = 256 // bytes
	line, err := bufio.NewReaderSize(io.NewSectionReader(l.file, offset, l.size-offset), usualLine).ReadString('\n')
	if err != nil {
		return blobUse{}, err
	}

	fields := strings.Split(strings.TrimSuffix(line, "\n"), " ")
	if len(fields) != 6 {
		return blobUse{}, fmt.Errorf("malformed line %q", line)
	}

	digest, digestErr := artifact.ParseDigest(fields[0])
	size, sizeErr := strconv.ParseInt(fields[1], 10, 64)
	kind, kindErr := strconv.Atoi(fields[2])
	return blobUse{
		module: module.Version{Path: fields[3], Version: fields[4]},
		kind:   artifact.Kind(kind),
		ref:    artifact.Ref{Digest: digest, Size: size},
		sum:    fields[5],
	}, errors.Join(digestErr, sizeErr, kindErr)
}
