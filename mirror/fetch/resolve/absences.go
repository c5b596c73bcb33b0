package resolve

import (
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
)

// negativeBytes is the size limit of the cache of "not found" answers. Clients can request any
// number of nonexistent modules, so these answers have their own small cache and cannot evict
// successful answers.
const negativeBytes = 4 << 20

// MaxNegativeTTL is the longest time for which a "not found" may be cached, by this mirror and any
// downstream caches combined.
const MaxNegativeTTL = time.Minute

// CacheableError is a "not found" that a client may cache. The time in this mirror's cache and in
// the client's together must not exceed [MaxNegativeTTL].
type CacheableError struct{ error }

func (e *CacheableError) Unwrap() error { return e.error }

// Absent returns the "not found" error that is cached under the given key, or nil if there is none.
func (r *Resolver) Absent(key string) error {
	if err, ok := r.absent.Get(key); ok {
		return &CacheableError{err}
	}
	return nil
}

// NoteAbsent caches err under the given key if it is a definite "not found". It returns the error
// to send to the client.
func (r *Resolver) NoteAbsent(key, path string, err error) error {
	if r.cacheAbsence(key, path, err) {
		return &CacheableError{err}
	}
	return err
}

// cacheAbsence reports whether err is a definite "not found", which it then caches.
func (r *Resolver) cacheAbsence(key, path string, err error) bool {
	if !artifact.IsDefinitelyAbsent(err) {
		return false
	}

	// The original error takes much more memory than its message and codes.
	text := printable.Truncate(err.Error(), artifact.MaxReason)
	absence := artifact.Absence{Text: text, Codes: artifact.CodesOf(err)}
	r.absent.Put(key, absence, int64(len(text)), r.Source(path).NotFoundTTL)
	return true
}

// ForgetAbsent removes the "not found" error that is cached under the given key.
func (r *Resolver) ForgetAbsent(key string) { r.absent.Delete(key) }
