package repack

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// recheckAfter is how long a file that appears unmodified is trusted before its checksum is
// verified again.
const recheckAfter = time.Minute

var (
	castagnoli     = crc32.MakeTable(crc32.Castagnoli)
	errBadChecksum = errors.New("the file does not have the checksum in its name")
)

// fileName is the parsed name of a cached file. The name encodes all metadata, so the cache needs
// no index on disk. Files are not fsynced, because the checksum also detects data lost in a crash.
type fileName struct {
	versionHash uint64 // hash of the module version; see versionKey
	original    artifact.Digest
	sum         uint32 // CRC-32C of the file
}

// versionKey hashes a module version in normalized form, so that removing a version finds its
// cached files however the version is spelled.
func versionKey(mv module.Version) uint64 {
	sum := sha256.Sum256([]byte(names.Key(mv).String()))
	return binary.BigEndian.Uint64(sum[:])
}

func (n fileName) String() string {
	return fmt.Sprintf("%016x-%s-%08x.zip", n.versionHash, n.original, n.sum)
}

func parseFileName(s string) (n fileName, ok bool) {
	var digest string
	if _, err := fmt.Sscanf(s, "%16x-%64s-%8x.zip", &n.versionHash, &digest, &n.sum); err != nil {
		return n, false
	}
	// The error can be ignored, because a malformed digest makes the comparison below fail.
	n.original, _ = artifact.ParseDigest(digest)
	return n, n.String() == s
}

// file is one complete repacked zip.
type file struct {
	fileName
	size int64

	// mu guards the fields below. It is held while the checksum is verified, so concurrent requests
	// wait for the result.
	mu sync.Mutex
	// checkedAt is when this process last verified the checksum, or zero if it has not done so.
	checkedAt time.Time
	// modTime is the modification time that the file had when it was last verified.
	modTime time.Time
}

// etag returns the ETag. It includes the checksum, because a later release may repack the same zip
// differently.
func (f *file) etag() string { return fmt.Sprintf(`"uncompressed:%s-%08x"`, f.original, f.sum) }

// check returns errBadChecksum unless the open file has the expected size and checksum. It does not
// change the file offset.
func (f *file) check(opened *os.File) error {
	info, err := opened.Stat()
	if err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if info.Size() == f.size && info.ModTime().Equal(f.modTime) && time.Since(f.checkedAt) < recheckAfter {
		return nil
	}

	sum := crc32.New(castagnoli)
	n, err := io.Copy(sum, io.NewSectionReader(opened, 0, f.size+1))
	if err != nil || n != f.size || sum.Sum32() != f.sum {
		return errors.Join(errBadChecksum, err)
	}

	f.checkedAt, f.modTime = time.Now(), info.ModTime()
	return nil
}
