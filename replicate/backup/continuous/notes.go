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
	// claimNote + cluster id: this cluster takes the prefix over, unless the owner answers.
	claimNote = logPrefix + "claim-"
	// refusedNote + cluster id: the owner has answered, so only an operator can hand the prefix over.
	refusedNote = logPrefix + "refused-"
	// displacedNote + cluster id: this cluster has lost the prefix, and still runs.
	displacedNote = logPrefix + "displaced-"
	// movedNote + number of the last segment: the backup continues at the address in the note.
	movedNote = logPrefix + "moved-"
)

// A displaced cluster renews its note. A note older than displacedFor means that it has stopped.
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

// answerClaims refuses claims while the shipper pauses after a failure, until ctx ends. Such a
// pause can be longer than [ClaimWait].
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

// InUse reports whether a running cluster owns the prefix. It blocks for [ClaimWait]. A copy of a
// data directory has the cluster id of the original, so the id alone cannot answer this.
func InUse(ctx context.Context, store bucket.Store) (bool, error) {
	asker := "question-" + rand.Text()
	if err := writeNote(ctx, store, claimNote+asker, "a cluster with another --bucket asks whether this prefix is in use"); err != nil {
		return false, err
	}
	if !artifact.Sleep(ctx, ClaimWait) {
		return false, context.Cause(ctx)
	}

	answer, err := readNote(ctx, store, refusedNote+asker)
	_ = store.Delete(ctx, claimNote+asker) // a note that stays does no harm
	_ = store.Delete(ctx, refusedNote+asker)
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
