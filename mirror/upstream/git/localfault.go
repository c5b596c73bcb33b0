package git

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

// IsLocalFault reports whether the cause of err is this node's disk, its installation or one of its
// limits. No retry repairs such a fault.
func IsLocalFault(err error) bool {
	if e, ok := errors.AsType[*runError](err); ok && errors.Is(e.err, fs.ErrNotExist) {
		return true // git cannot start
	}
	return isUnwritable(err) || errors.Is(err, errTooLarge) || errors.Is(err, artifact.ErrLocal)
}

// isUnwritable reports whether err means that a disk is full, or that this node may not write to it.
func isUnwritable(err error) bool {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return disk.IsFull(e) || errors.Is(e, syscall.EROFS) || errors.Is(e, fs.ErrPermission)
	}
	return errors.Is(err, artifact.ErrNoSpace)
}

// checkWritable returns an error if git could not write to the clone. git reports that only as text,
// so the failed fetch would count against the git host.
func (r *repo) checkWritable() error {
	const pattern = "tmp_" // see isLeftover

	f, err := os.CreateTemp(r.packDir(), pattern)
	if errors.Is(err, fs.ErrNotExist) { // there is no clone yet
		f, err = os.CreateTemp(r.clones.config.Dir, pattern)
	}
	if err == nil {
		_, err = f.WriteString("x")
		f.Close()
		_ = os.Remove(f.Name())
	}

	if !isUnwritable(err) {
		return nil // the fetch meets any other fault too, and can repair the clone
	}
	err = fmt.Errorf("%s: the mirror cannot write its clone: %v: %w",
		r.name, errors.Unwrap(err), artifact.ErrUnavailable)
	return artifact.Mark(err, artifact.ErrLocal)
}
