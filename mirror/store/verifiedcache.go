package store

import (
	"io/fs"
	"sync"

	"modmirror/mirror/artifact"
)

// maxVerified bounds how many blobs are remembered as verified, at about 100 bytes each.
const maxVerified = 1 << 18

// verifiedCache remembers the blobs whose digest this process has checked. All others are checked
// before they are served. Later corruption is found by a scrub, by fsck, or by the go command.
type verifiedCache struct {
	mu      sync.Mutex
	blobs   map[artifact.Digest]fileID        // guarded by mu
	running map[artifact.Digest]*verification // verifications in progress; guarded by mu
	max     int
}

// verification is a running check of one file's digest. Concurrent callers share its result.
type verification struct {
	file fileID
	done chan struct{} // closed when the verification has finished
	err  error         // set before done is closed
}

// fileID identifies a file, so that replacing it can usually be detected.
type fileID struct {
	inode    uint64 // inode number, or 0 if the platform has none
	modified int64
	size     int64
}

func fileIDOf(fi fs.FileInfo) fileID {
	return fileID{inode: inode(fi), modified: fi.ModTime().UnixNano(), size: fi.Size()}
}

func (v *verifiedCache) add(d artifact.Digest, id fileID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if _, ok := v.blobs[d]; !ok && len(v.blobs) >= v.max {
		for other := range v.blobs { // evict an arbitrary entry; at worst it is verified again
			delete(v.blobs, other)
			break
		}
	}
	v.blobs[d] = id
}

func (v *verifiedCache) forget(d artifact.Digest) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.blobs, d)
}

// begin starts or joins the verification of a file. It returns nil if the file is already verified.
// If started is true, the caller must do the verification and then call [verifiedCache.end].
func (v *verifiedCache) begin(d artifact.Digest, id fileID) (check *verification, started bool) {
	v.mu.Lock()
	defer v.mu.Unlock()

	if have, ok := v.blobs[d]; ok && have == id {
		return nil, false
	}
	if check, ok := v.running[d]; ok {
		return check, false
	}

	check = &verification{file: id, done: make(chan struct{})}
	v.running[d] = check
	return check, true
}

// end publishes the result of a verification to the callers that are waiting for it.
func (v *verifiedCache) end(d artifact.Digest, check *verification, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	check.err = err
	close(check.done)
	delete(v.running, d)
}
