package rest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"modmirror/mirror/base/expiry"
	"modmirror/mirror/base/task"
)

// Credential has the keys or the token with which a [Driver] authenticates.
type Credential struct {
	Label         string // describes the credential in messages, such as "an account key"
	ID            string // the part that is not secret
	Secret, Token string
	Expires       time.Time // zero if the credential does not expire
}

// Source supplies credentials, for example from a file or a token service.
type Source struct {
	Name   string // describes the source in messages, without a secret
	Advice string // the remedy if the source fails; may be empty
	// Fetch returns a [retry.Fault] for an outage. Other errors count as a denial.
	Fetch func(context.Context) (Credential, error)
	// Changed reports, before each request, whether to fetch again. It may be nil, and is never
	// called concurrently with itself or Fetch.
	Changed func() bool
	// Expiry implements [Store.Expiry], and must be safe for concurrent use. It is nil if the source
	// renews its credential itself.
	Expiry func() expiry.Date
}

const (
	renewBefore  = 5 * time.Minute  // how long before their expiry keys are replaced
	rereadEvery  = time.Minute      // how often keys without an expiry are read again
	fetchPause   = 10 * time.Second // minimum time between fetches after a failure or rejection
	fetchTimeout = 15 * time.Second
)

// A Keyring caches and renews the keys or tokens from one source. If renewal fails, it keeps using the
// old keys until they expire.
type Keyring struct {
	Source  Source
	current atomic.Pointer[Credential] // nil until the first successful fetch

	lock    task.Semaphore // guards the fields below, and is held while keys are being fetched
	renewAt time.Time      // when the keys are next due for renewal
	// rejectedAt is when the keys were last renewed because the server rejected them.
	rejectedAt time.Time
	err        error // the result of the last fetch
}

// NewKeyring returns a Keyring that fetches its first credential when a request needs it.
func NewKeyring(source Source) *Keyring {
	return &Keyring{Source: source, lock: make(task.Semaphore, 1)}
}

// Current returns the last credential, or the zero value. It never blocks.
func (r *Keyring) Current() Credential {
	if k := r.current.Load(); k != nil {
		return *k
	}
	return Credential{}
}

// valid returns the current keys if they have not expired.
func (r *Keyring) valid() (Credential, bool) {
	k := r.current.Load()
	if k == nil || !k.Expires.IsZero() && !time.Now().Before(k.Expires) {
		return Credential{}, false
	}
	return *k, true
}

// Values for the afterRefusal argument of [Keyring.get].
const (
	renewIfDue = false
	renewEarly = true
)

// get returns unexpired keys. If the server has just rejected the keys, set afterRefusal to renew
// them ahead of schedule.
func (r *Keyring) get(ctx context.Context, afterRefusal bool) (Credential, error) {
	if k, ok := r.valid(); ok && !afterRefusal && len(r.lock) > 0 {
		return k, nil // another request holds the lock and may be renewing the keys; do not wait
	}

	if !r.lock.Acquire(ctx) {
		return Credential{}, ctx.Err()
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
	hasChanged := r.Source.Changed != nil && r.Source.Changed()
	if hasChanged || !time.Now().Before(r.renewAt) || lacksKeys {
		r.renew(ctx)
	}

	if k, ok := r.valid(); ok {
		return k, nil
	}
	text := fmt.Sprintf("no credentials from %s: %v", r.Source.Name, errors.Join(r.err, ctx.Err()))
	return Credential{}, &credentialError{text: text, advice: r.Source.Advice, cause: r.err}
}

// renew fetches keys from the source, and schedules the next renewal. The caller must hold r.lock.
func (r *Keyring) renew(ctx context.Context) {
	fetchCtx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	k, err := r.Source.Fetch(fetchCtx)
	now := time.Now()

	if err != nil && ctx.Err() != nil { // the caller gave up, so this is not a failure of the source
		return
	}
	if err == nil && !k.Expires.IsZero() && !now.Before(k.Expires) {
		err = fmt.Errorf("the credential expired at %s (if that is in the future, check the clock)",
			k.Expires.UTC().Format(time.RFC3339))
	}

	r.err = err
	if err != nil {
		r.renewAt = now.Add(fetchPause)
		return
	}

	if k.Expires.IsZero() {
		r.renewAt = now.Add(rereadEvery)
	} else {
		lifetime := k.Expires.Sub(now)
		r.renewAt = k.Expires.Add(-min(renewBefore, lifetime/2))
	}
	r.current.Store(&k)
}

// credentialError means that a [Keyring] has no valid credential.
type credentialError struct {
	text, advice string
	cause        error
}

func (e *credentialError) Error() string { return strings.TrimSuffix(e.text+"; "+e.advice, "; ") }
func (e *credentialError) Unwrap() error { return e.cause }
