package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
)

const (
	locksDir   = "locks"
	lockExpiry = 5 * time.Minute // a lock expires this long after its last renewal, in server time
	lockRenew  = 30 * time.Second
	lockGiveUp = 3 * time.Minute // a backup stops if it cannot renew its lock for this long
)

// lockName matches the names of locks, which end in a [rand.Text]. A backup ignores other objects.
var lockName = regexp.MustCompile("^" + locksDir + "/[A-Z2-7]{26,}$")

// bucketLock keeps two backups from writing to one prefix at the same time. Each backup writes its
// own lock object and then lists the others, so if two race, at least one sees the other. This
// needs no conditional writes and relies only on the server's clock.
type bucketLock struct {
	store bucket.Store
	name  string
}

// withLock calls work while holding the backup lock on s. If the lock is lost, the context passed
// to work is cancelled.
func withLock(ctx context.Context, s bucket.Store, work func(context.Context, *bucketLock) error) (err error) {
	l := &bucketLock{store: s, name: path.Join(locksDir, rand.Text())}
	if err := l.write(ctx); err != nil {
		_ = l.release(ctx) // best effort, in case the failed write took effect
		return err
	}
	defer func() { err = errors.Join(err, l.release(ctx)) }()

	if err := l.checkOthers(ctx); err != nil {
		return err
	}

	lockCtx, cancel := context.WithCancelCause(ctx)
	var renewal sync.WaitGroup
	renewal.Go(func() { l.renew(lockCtx, cancel) })

	err = work(lockCtx, l)
	if err != nil && lockCtx.Err() != nil {
		err = context.Cause(lockCtx)
	}

	cancel(nil)
	renewal.Wait()
	return err
}

func (l *bucketLock) write(ctx context.Context) error {
	const text = "modmirror backup is running\n"
	return l.store.Put(ctx, l.name, strings.NewReader(text), int64(len(text)))
}

// checkOthers returns an error if another backup is running. It deletes expired locks, which are
// left behind when a backup is killed.
func (l *bucketLock) checkOthers(ctx context.Context) error {
	own, err := l.store.Stat(ctx, l.name)
	if err != nil {
		return err
	}

	for o, err := range (bucketDir{store: l.store}).listDir(ctx, locksDir) {
		if err != nil {
			return err
		}

		name := path.Join(locksDir, o.Name)
		if name == l.name || !lockName.MatchString(name) {
			continue
		}

		// Our own lock was just written, so its timestamp is the server's current time.
		if age := own.Written.Sub(o.Written); age < lockExpiry {
			return fmt.Errorf("another backup uses %s: if it was killed, try again in %v, when its lock %s expires",
				l.store, (lockExpiry - age).Round(time.Second), name)
		}
		if err := deleteObject(ctx, l.store, name); err != nil {
			return err
		}
	}
	return nil
}

var errLockLost = errors.New("this backup lost its lock on the bucket, and another one may be running: retry it")

// check returns an error if another backup has deleted our lock, which can happen if this process
// was suspended until the lock expired. Call it before any step that could harm that other backup.
func (l *bucketLock) check(ctx context.Context) error {
	_, err := l.store.Stat(ctx, l.name)
	if errors.Is(err, fs.ErrNotExist) {
		return errLockLost
	}
	return err
}

// renew refreshes the lock until ctx is cancelled. If the lock is gone or cannot be refreshed, it
// calls the cancel function with errLockLost.
func (l *bucketLock) renew(ctx context.Context, cancel context.CancelCauseFunc) {
	giveUp := time.AfterFunc(lockGiveUp, func() { cancel(errLockLost) })
	defer giveUp.Stop()

	for task.Sleep(ctx, lockRenew) {
		err := l.check(ctx)
		switch {
		case errors.Is(err, errLockLost):
			cancel(err)
		case err == nil && l.write(ctx) == nil:
			giveUp.Reset(lockGiveUp)
		}
	}
}

// release deletes the lock, even if ctx has been cancelled.
func (l *bucketLock) release(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lockRenew)
	defer cancel()
	if err := deleteObject(ctx, l.store, l.name); err != nil {
		return fmt.Errorf("the lock may stay, and then blocks other backups for %v: %w", lockExpiry, err)
	}
	return nil
}
