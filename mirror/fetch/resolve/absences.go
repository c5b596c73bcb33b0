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
	if !artifact.IsDefinitelyAbsent(err) {
		return err
	}

	// The original error takes much more memory than its message and codes.
	text := printable.Truncate(err.Error(), artifact.MaxReason)
	ttl := r.Source(path).NotFoundTTL
	r.absent.Put(key, artifact.Absence{Text: text, Codes: artifact.CodesOf(err)}, int64(len(text)), ttl)
	return &CacheableError{err}
}

// ForgetAbsent removes the "not found" error that is cached under the given key.
func (r *Resolver) ForgetAbsent(key string) { r.absent.Delete(key) }
