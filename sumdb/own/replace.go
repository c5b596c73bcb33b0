package own

import (
	"context"
	"slices"
	"sync"

	"modmirror/mirror/base/task"
	"modmirror/sumdb/witness"
)

// signerSet is an immutable set of signers for one configuration of keys and witnesses.
type signerSet struct {
	all      []*signer
	replaced chan struct{} // closed when a new set replaces this one
}

func (db *DB) signers() []*signer { return db.signing.Load().all }

// Replace switches db to new keys and witnesses. As with a restart, the old signers stop before the
// new ones start. The caller may then close the old witnesses.
func (db *DB) Replace(keys []*Key, witnesses *witness.Group) {
	c := db.config
	c.Keys, c.Witnesses = keys, witnesses

	set := &signerSet{replaced: make(chan struct{})}
	for _, key := range keys {
		s := &signer{Config: &c, names: db.names, key: key}
		s.saved = task.NewSignal()
		// This cannot wait until the signer runs. Other nodes take a status without a lost head as
		// permission to sign.
		s.findLostHead(context.Background())
		set.all = append(set.all, s)
	}

	close(db.signing.Swap(set).replaced)
}

// HasKeys reports whether db signs with exactly these keys, from the same files.
func (db *DB) HasKeys(keys []*Key) bool {
	return slices.EqualFunc(db.signers(), keys, func(s *signer, k *Key) bool {
		return s.key.File == k.File && s.key.Verifier == k.Verifier && s.key.created.Equal(k.created)
	})
}

// runSigners runs the current signers until ctx is done, switching to the new set after each call
// to [DB.Replace].
func (db *DB) runSigners(ctx context.Context) {
	for ctx.Err() == nil {
		db.signing.Load().run(ctx)
	}
}

// run runs the signers until the set is replaced or ctx is done.
func (set *signerSet) run(ctx context.Context) {
	var g sync.WaitGroup
	defer g.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	for _, s := range set.all {
		g.Go(func() { s.run(ctx) })
		if s.Bucket != nil {
			g.Go(func() { s.runRepairs(ctx) })
		}
	}
	task.Await(ctx, set.replaced)
}
