package s3

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"modmirror/mirror/base/task"
)

type keys = credentials.Value

const (
	renewBefore  = 5 * time.Minute  // how long before their expiry keys are replaced
	rereadEvery  = time.Minute      // how often keys without an expiry are read again
	fetchPause   = 10 * time.Second // minimum time between fetches after a failure or rejection
	fetchTimeout = 15 * time.Second
)

// A keyring caches and renews the access keys from one source. If renewal fails, it keeps using the
// old keys until they expire.
type keyring struct {
	source  keySource
	current atomic.Pointer[keys] // nil until the first successful fetch

	lock    task.Semaphore // guards the fields below, and is held while keys are being fetched
	renewAt time.Time      // when the keys are next due for renewal
	// rejectedAt is when the keys were last renewed because the server rejected them.
	rejectedAt time.Time
	err        error // the result of the last fetch
}

// valid returns the current keys if they have not expired.
func (r *keyring) valid() (keys, bool) {
	k := r.current.Load()
	if k == nil || !k.Expiration.IsZero() && !time.Now().Before(k.Expiration) {
		return keys{}, false
	}
	return *k, true
}

// Values for the afterRefusal argument of [keyring.get].
const (
	renewIfDue = false
	renewEarly = true
)

// get returns unexpired keys. If the server has just rejected the keys, set afterRefusal to renew
// them ahead of schedule.
func (r *keyring) get(ctx context.Context, afterRefusal bool) (keys, error) {
	if k, ok := r.valid(); ok && !afterRefusal && len(r.lock) > 0 {
		return k, nil // another request holds the lock and may be renewing the keys; do not wait
	}

	if !r.lock.Acquire(ctx) {
		return keys{}, ctx.Err()
	}
	defer r.lock.Release()

	if afterRefusal && time.Since(r.rejectedAt) >= fetchPause {
		r.rejectedAt = time.Now()
		r.renewAt = time.Time{}
	}

	_, ok := r.valid()
	// Without valid keys, fetch immediately, unless the last fetch failed. In that case wait until
	// r.renewAt.
	lacksKeys := !ok && r.err == nil
	if r.source.alwaysFetch || !time.Now().Before(r.renewAt) || lacksKeys {
		r.renew(ctx)
	}

	if k, ok := r.valid(); ok {
		return k, nil
	}
	return keys{}, fmt.Errorf("no credentials from %s: %v", r.source.name, errors.Join(r.err, ctx.Err()))
}

// renew fetches keys from the source, and schedules the next renewal. The caller must hold r.lock.
func (r *keyring) renew(ctx context.Context) {
	fetchCtx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	k, err := r.source.fetch(fetchCtx)
	now := time.Now()

	// A Kubernetes secret often ends with a newline.
	k.AccessKeyID = strings.TrimSpace(k.AccessKeyID)
	k.SecretAccessKey = strings.TrimSpace(k.SecretAccessKey)
	k.SessionToken = strings.TrimSpace(k.SessionToken)
	k.SignerType = credentials.SignatureV4

	if err != nil && ctx.Err() != nil { // the caller gave up, so this is not a failure of the source
		return
	}
	if err == nil {
		err = checkKeys(k, now)
	}

	r.err = err
	if err != nil {
		r.renewAt = now.Add(fetchPause)
		return
	}

	if k.Expiration.IsZero() {
		r.renewAt = now.Add(rereadEvery)
	} else {
		lifetime := k.Expiration.Sub(now)
		r.renewAt = k.Expiration.Add(-min(renewBefore, lifetime/2))
	}
	r.current.Store(&k)
}

// checkKeys returns an error if newly fetched keys are empty or have already expired.
func checkKeys(k keys, now time.Time) error {
	if k.AccessKeyID == "" || k.SecretAccessKey == "" { // minio-go would send unsigned requests
		return errors.New("the response has no keys")
	}
	if !k.Expiration.IsZero() && !now.Before(k.Expiration) {
		return fmt.Errorf("the keys expired at %s; check the clock", k.Expiration.UTC().Format(time.RFC3339))
	}
	return nil
}

// keyProvider supplies minio-go with the keyring's current keys. It must never block, because
// minio-go calls it while holding a lock, and waiting for that lock cannot be cancelled.
type keyProvider struct{ ring *keyring }

func (s keyProvider) IsExpired() bool         { return true }
func (s keyProvider) Retrieve() (keys, error) { return *s.ring.current.Load(), nil }

func (s keyProvider) RetrieveWithCredContext(*credentials.CredContext) (keys, error) {
	return s.Retrieve()
}
