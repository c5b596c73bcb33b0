package continuous

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
)

// Clusters tell each other about a prefix through small objects, the notes. Their names sort after
// all segments, so the owner finds them in the listing with which it checks the end of its chain.
const (
	claimNote     = logPrefix + "claim-"     // + cluster: it takes the prefix over, unless the owner answers
	refusedNote   = logPrefix + "refused-"   // + cluster: the owner has answered, so only an operator can give it the prefix
	displacedNote = logPrefix + "displaced-" // + cluster: it has lost the prefix, and still runs
	movedNote     = logPrefix + "moved-"     // + number of the last segment: it has the address of the owner's next prefix
)

// A displaced cluster renews its note. An older note is that of a cluster that has stopped.
const (
	displacedEvery = 5 * time.Minute
	displacedFor   = 3 * displacedEvery
)

const maxNote = 4 << 10 // bytes

func writeNote(ctx context.Context, store bucket.Store, name, text string) error {
	return uploadBytes(ctx, store, name, []byte(text+"\n"))
}

// readNote returns the text of a note, or "" if there is none.
func readNote(ctx context.Context, store bucket.Store, name string) (string, error) {
	r, _, err := store.Get(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	defer r.Close()

	text, err := io.ReadAll(io.LimitReader(r, maxNote))
	return artifact.PlainText(strings.TrimSpace(string(text))), err
}

// refuse keeps a cluster from taking the prefix over by itself.
func refuse(ctx context.Context, store bucket.Store, cluster string) error {
	if err := writeNote(ctx, store, refusedNote+cluster, "the owner of this prefix was alive"); err != nil {
		return err
	}
	return store.Delete(ctx, claimNote+cluster)
}

// answerClaims refuses claims while the shipper pauses after a failure, until ctx ends. Such a pause
// is longer than a claim waits.
func (w *Writer) answerClaims(ctx context.Context) {
	for artifact.Sleep(ctx, lookAfter) {
		if !w.holds.Load() || w.owned.Load() {
			continue
		}

		looking, cancel := context.WithTimeout(ctx, shipEvery)
		for o, err := range w.config.Bucket.List(looking, claimNote, "") {
			if err != nil { // the shipper reports the faults of the bucket
				break
			}
			if cluster := strings.TrimPrefix(o.Name, claimNote); cluster != w.config.Replica.Cluster() {
				_ = refuse(looking, w.config.Bucket, cluster)
			}
		}
		cancel()
	}
}

// InUse reports whether a running cluster owns the prefix. It takes [ClaimWait]. A copy of a data
// directory has the id of its original, so only this tells it from the owner.
func InUse(ctx context.Context, store bucket.Store) (bool, error) {
	asker := "question-" + rand.Text()
	if err := writeNote(ctx, store, claimNote+asker, "a cluster with another --bucket asks whether this prefix is in use"); err != nil {
		return false, err
	}
	if !artifact.Sleep(ctx, ClaimWait) {
		return false, context.Cause(ctx)
	}

	answer, err := readNote(ctx, store, refusedNote+asker)
	_, _ = store.Delete(ctx, claimNote+asker), store.Delete(ctx, refusedNote+asker) // a note that stays does no harm
	return answer != "", err
}

func movedName(last int64) string { return fmt.Sprint(movedNote, last) }

// MovedTo returns the address at which the backup in store continues, or "".
func MovedTo(ctx context.Context, store bucket.Store) (string, error) {
	last, _, err := lastNumber(ctx, store)
	if err != nil {
		return "", err
	}
	return readNote(ctx, store, movedName(last))
}

// Displaced returns the id of a cluster that has lost the prefix to another one and still runs, or "".
func Displaced(ctx context.Context, store bucket.Store) (string, error) {
	for o, err := range store.List(ctx, displacedNote, "") {
		if err != nil {
			return "", err
		}
		if time.Since(o.Written) < displacedFor {
			return artifact.PlainText(strings.TrimPrefix(o.Name, displacedNote)), nil
		}
	}
	return "", nil
}
