package continuous

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
)

// Clusters that are configured with the same bucket prefix communicate through small objects called
// notes. The owner is the cluster that wrote the newest segment. Note names sort after all
// segments, so the owner sees them whenever it lists the bucket to check for newer segments. See
// takeover.go for the protocol.
const (
	// claimNote, followed by a cluster ID, announces that the cluster will take over the prefix
	// unless the owner objects.
	claimNote = logPrefix + "claim-"
	// refusedNote, followed by a cluster ID, rejects that cluster's claim. Only an operator can
	// then hand the prefix over.
	refusedNote = logPrefix + "refused-"
	// displacedNote, followed by a cluster ID, means that the cluster has lost the prefix to
	// another one but is still running.
	displacedNote = logPrefix + "displaced-"
	// movedNote, followed by the last segment number, holds the address where the backup continues.
	movedNote = logPrefix + "moved-"
)

// A cluster whose bucket prefix was taken over by another cluster rewrites its displacedNote
// periodically. If the note is older than displacedFor, the cluster is assumed to have stopped.
const (
	displacedEvery = 5 * time.Minute
	displacedFor   = 3 * displacedEvery
)

const maxNote = 4 << 10 // bytes

func writeNote(ctx context.Context, store bucket.Store, name, text string) error {
	return uploadBytes(ctx, store, name, []byte(text+"\n"))
}

// readNote returns the text of a small message object in the bucket, such as a [claimNote], or ""
// if the object does not exist.
func readNote(ctx context.Context, store bucket.Store, name string) (string, error) {
	text, err := bucket.Read(ctx, store, name, maxNote)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return printable.Text(strings.TrimSpace(string(text))), err
}

// refuseClaim rejects a cluster's request to take over the backup's bucket prefix (see
// [claimNote]). That cluster then cannot take over without an operator.
func refuseClaim(ctx context.Context, store bucket.Store, cluster string) error {
	if err := writeNote(ctx, store, refusedNote+cluster, "the owner of this prefix was alive"); err != nil {
		return err
	}
	return store.Delete(ctx, claimNote+cluster)
}

// watchClaims rejects other clusters' requests to take over this backup's bucket prefix (see
// [claimNote]) until ctx is cancelled. The job that uploads the Raft log (the shipper) normally
// does this, but after a failure it may back off for longer than a requesting cluster waits for an
// objection ([ClaimWait]).
func (w *Writer) watchClaims(ctx context.Context) {
	for task.Sleep(ctx, tipCheckEvery) {
		if !w.presumedOwner.Load() || w.confirmedOwner.Load() {
			continue
		}

		listCtx, cancel := context.WithTimeout(ctx, shipEvery)
		for o, err := range w.config.Bucket.List(listCtx, claimNote, "") {
			// There is no need to report the error. The shipper already reports bucket failures.
			if err != nil {
				break
			}
			if cluster := strings.TrimPrefix(o.Name, claimNote); cluster != w.config.Replica.Cluster() {
				_ = refuseClaim(listCtx, w.config.Bucket, cluster)
			}
		}
		cancel()
	}
}

// InUse reports whether a running cluster is writing its backup to store. It writes a dummy
// takeover request (see [claimNote]), waits for [ClaimWait], and checks whether such a cluster has
// refused it. Comparing cluster IDs would not be enough: the caller may run on a copy of that
// cluster's data directory, and would then have the same ID.
func InUse(ctx context.Context, store bucket.Store) (bool, error) {
	dummyID := "question-" + rand.Text()
	const text = "a cluster with another --bucket asks whether this prefix is in use"
	if err := writeNote(ctx, store, claimNote+dummyID, text); err != nil {
		return false, err
	}
	if !task.Sleep(ctx, ClaimWait) {
		return false, context.Cause(ctx)
	}

	answer, err := readNote(ctx, store, refusedNote+dummyID)
	_ = store.Delete(ctx, claimNote+dummyID) // a leftover note is harmless
	_ = store.Delete(ctx, refusedNote+dummyID)
	return answer != "", err
}

func movedName(last int64) string { return fmt.Sprint(movedNote, last) }

// Newest follows the moves of the backup in store, and returns its last location. After an error,
// address is the location that could not be read. open may be nil.
func Newest(ctx context.Context, store bucket.Store, open Opener) (_ bucket.Store, address string, err error) {
	const maxMoves = 16 // ends a cycle of notes
	address = store.String()
	for range maxMoves {
		last, _, err := lastNumber(ctx, store)
		if err != nil {
			return nil, address, err
		}
		next, err := readNote(ctx, store, movedName(last))
		if err != nil || next == "" {
			return store, address, err
		}

		address = next
		if open == nil {
			return nil, address, errors.ErrUnsupported
		}
		if store, err = open(address); err != nil {
			return nil, address, err
		}
	}
	return store, address, nil
}

// Displaced returns the id of a cluster that is still running but can no longer write its backup to
// store, because another cluster has taken over that bucket prefix. It returns "" if there is none.
func Displaced(ctx context.Context, store bucket.Store) (string, error) {
	for o, err := range store.List(ctx, displacedNote, "") {
		if err != nil {
			return "", err
		}
		if time.Since(o.Written) < displacedFor {
			return printable.Text(strings.TrimPrefix(o.Name, displacedNote)), nil
		}
	}
	return "", nil
}
