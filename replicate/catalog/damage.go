package catalog

import (
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"modmirror/mirror/artifact"
)

// errInlineDamaged reports a damaged info or go.mod file stored in the catalog. Such damage can be
// repaired, because the digest identifies the correct content. See [Tx.HealInline].
var errInlineDamaged = fmt.Errorf("%w", artifact.ErrDamaged)

func inlineDamaged(d artifact.Digest, format string, args ...any) error {
	return fmt.Errorf("inline bytes %v: %s: %w", d, fmt.Sprintf(format, args...), errInlineDamaged)
}

// damageLog logs damage. It remembers the first damage that cannot be repaired until the process
// ends.
type damageLog struct {
	log *slog.Logger // nil: nothing is logged

	mu     sync.Mutex
	first  error     // guarded by mu
	logged time.Time // guarded by mu; time of the last log line
}

// damageLogInterval rate-limits logging, since many requests may hit the same damage.
const damageLogInterval = 10 * time.Second

func (d *damageLog) found(err error) {
	if d.note(err) && d.log != nil {
		d.log.Error("the catalog is damaged: look at the disk, then run modmirror fsck", "err", Printable(err))
	}
}

// note records err and reports whether to log it.
func (d *damageLog) note(err error) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	isNew := d.first == nil && !errors.Is(err, errInlineDamaged)
	if isNew {
		d.first = err
	}

	if !isNew && time.Since(d.logged) < damageLogInterval {
		return false
	}
	d.logged = time.Now()
	return true
}

func (d *damageLog) err() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.first
}

// quotedError is an error with an escaped text.
type quotedError struct {
	error
	text string
}

func (e quotedError) Error() string { return e.text }

func (e quotedError) Unwrap() error { return e.error }

// Printable escapes unprintable characters in the text of err, which may quote a damaged row.
func Printable(err error) error {
	text := err.Error()
	if !strings.ContainsFunc(text, func(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) }) {
		return err
	}
	q := strconv.Quote(text)
	return quotedError{err, strings.ReplaceAll(q[1:len(q)-1], `\"`, `"`)}
}
