package resolve

import (
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
)

// negativeBytes bounds the cache of absences. Clients can ask for any number of missing names, so
// these have a small cache of their own and cannot displace other answers.
const negativeBytes = 4 << 20

// MaxNegativeTTL bounds how long this mirror and the caches in front of it together keep "not
// found".
const MaxNegativeTTL = time.Minute

// absence is a cached "not found" error. It keeps only the message, because the original error
// takes much more memory.
type absence string

func (a absence) Error() string { return string(a) }
func (a absence) Unwrap() error { return fs.ErrNotExist }

// CacheableError is a "not found" that a client may cache for the rest of MaxNegativeTTL.
type CacheableError struct{ error }

func (e *CacheableError) Unwrap() error { return e.error }

// isCertain reports whether err is a "not found" that may be cached.
func isCertain(err error) bool { return artifact.IsAbsent(err) && !artifact.SearchFailed(err) }

// Absent returns the cached "not found" of the flight with that key, or nil.
func (r *Resolver) Absent(key string) error {
	if why, ok := r.absent.Get(key); ok {
		return &CacheableError{why}
	}
	return nil
}

// NoteAbsent caches err under the given key if it is a definite "not found". It returns the error
// to send to the client.
func (r *Resolver) NoteAbsent(key, path string, err error) error {
	if !isCertain(err) {
		return err
	}
	r.putAbsent(key, err, r.config.ttlOf(path, r.config.NegativeTTL))
	return &CacheableError{err}
}

// ForgetAbsent removes the cached "not found" of a flight.
func (r *Resolver) ForgetAbsent(key string) { r.absent.Delete(key) }

func (r *Resolver) putAbsent(key string, why error, ttl time.Duration) {
	text := absence(artifact.Truncate(why.Error(), artifact.MaxReason))
	r.absent.Put(key, text, int64(len(text)), ttl)
}
