package guard

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
)

// watchEvery is how often the credentials of open requests are checked again.
const watchEvery = 250 * time.Millisecond

// Stopper is a response in progress that can be aborted from another goroutine.
type Stopper interface {
	// Stop aborts the response. It must not block, and may be called more than once.
	Stop()
}

// Watch aborts a request when its credential is revoked, expires or loses the permission. Embed it
// in the request's state to avoid an allocation. The zero value is inactive.
type Watch struct {
	list *watchList
	ctx  context.Context // the request's context
	// authorization holds the request's Authorization header. It is kept separately because only
	// the handler's goroutine may access the request.
	authorization []string
	stopper       Stopper
	revokedErr    atomic.Pointer[error] // the result of Err; nil while the request is authorized
	mayExpire     atomic.Bool           // set by AllowExpiry
	expired       atomic.Bool           // the credential has expired, but AllowExpiry lets the request finish
	// required points to requiredPath once Require has set that.
	required     atomic.Pointer[string]
	requiredPath string

	prev, next *Watch // guarded by list.mu
	inList     bool   // whether the Watch is in the list; guarded by list.mu
}

// watchList is a linked list of the requests whose credentials are being monitored. Its timer runs
// only while the list is not empty.
type watchList struct {
	guard *Guard

	mu          sync.Mutex
	first       *Watch // guarded by mu
	timerActive bool   // whether the check method is scheduled or running; guarded by mu
}

// Watch starts monitoring the credential of an authenticated request. It does nothing if w is
// already active. The caller must call [Watch.End] before its handler returns.
func (g *Guard) Watch(w *Watch, r *http.Request, stopper Stopper) {
	if w.list != nil {
		return
	}

	list := &g.watches
	w.list = list
	w.ctx = r.Context()
	w.authorization = r.Header["Authorization"]
	w.stopper = stopper

	list.mu.Lock()
	defer list.mu.Unlock()
	w.inList = true
	w.next = list.first
	list.first = w
	if w.next != nil {
		w.next.prev = w
	}

	if !list.timerActive {
		list.timerActive = true
		time.AfterFunc(watchEvery, list.check)
	}
}

// Require also aborts the request if the credential may no longer read a module; see [Access.May].
// Only the first call counts.
func (w *Watch) Require(modulePath string) {
	if w.required.Load() == nil {
		w.requiredPath = modulePath
		w.required.Store(&w.requiredPath)
	}
}

// AllowExpiry lets the request finish if its credential expires, but not if it is revoked.
// Downloads need this, because a CI job's JWT may be valid for only a few minutes.
func (w *Watch) AllowExpiry() { w.mayExpire.Store(true) }

// End stops monitoring the request. The Stopper is not called after End returns.
func (w *Watch) End() {
	list := w.list
	if list == nil {
		return
	}

	list.mu.Lock()
	defer list.mu.Unlock()
	if w.prev != nil {
		w.prev.next = w.next
	} else {
		list.first = w.next
	}
	if w.next != nil {
		w.next.prev = w.prev
	}
	w.prev, w.next = nil, nil
	w.inList = false
}

// Err returns the reason why the request is no longer authorized, or nil, as of the last check.
func (w *Watch) Err() error {
	if err := w.revokedErr.Load(); err != nil {
		return *err
	}
	return nil
}

// expiredError is implemented by the error that [Access.May] returns if the credential has expired.
type expiredError interface{ Expired() }

// outdatedError is implemented by the error that [Access.May] returns if this node has missed a
// catalog change that may have revoked the credential.
type outdatedError interface{ Outdated() }

// Check revalidates the credential and returns [Watch.Err]. If validation is temporarily
// impossible, the request continues, unless this node may have missed a revocation (see
// [outdatedError]). That doubt ends when the node has caught up, as it does after a partition.
func (w *Watch) Check() error {
	last := w.revokedErr.Load()
	isFinal := last != nil && !errors.As(*last, new(outdatedError))
	if w.list == nil || isFinal || w.expired.Load() {
		return w.Err()
	}

	r := &http.Request{Header: http.Header{"Authorization": w.authorization}}
	modulePath := "" // checks only the login
	if required := w.required.Load(); required != nil {
		modulePath = *required
	}

	err := w.list.guard.LoggedIn(r.WithContext(w.ctx), modulePath)
	if err == nil {
		w.revokedErr.CompareAndSwap(last, nil)
		return w.Err()
	}

	switch {
	case w.mayExpire.Load() && errors.As(err, new(expiredError)):
		w.expired.Store(true)
	case errors.Is(err, artifact.ErrLogin), errors.Is(err, artifact.ErrPolicy), errors.As(err, new(outdatedError)):
		w.revokedErr.Store(new(err))
	}
	return w.Err()
}

// check aborts the open requests that are no longer authorized. It validates credentials without
// holding the lock, because an OIDC issuer can take seconds to respond.
func (l *watchList) check() {
	var open []*Watch
	l.mu.Lock()
	for w := l.first; w != nil; w = w.next {
		open = append(open, w)
	}
	l.mu.Unlock()

	for _, w := range open {
		if w.Check() != nil {
			l.mu.Lock()
			if w.inList {
				w.stopper.Stop()
			}
			l.mu.Unlock()
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.timerActive = l.first != nil
	if l.timerActive {
		time.AfterFunc(watchEvery, l.check)
	}
}
