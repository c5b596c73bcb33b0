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

// damageLog logs corruption found in the catalog. It also remembers the first unrepairable error
// for the lifetime of the process.
type damageLog struct {
	log *slog.Logger // may be nil

	mu         sync.Mutex
	firstErr   error     // guarded by mu
	lastLogged time.Time // guarded by mu; time of the last log line
}

// damageLogInterval is the minimum time between log messages about corruption, since many requests
// may read the same corrupt row.
const damageLogInterval = 10 * time.Second

func (d *damageLog) report(err error) {
	if d.record(err) && d.log != nil {
		d.log.Error("the catalog is damaged: check the disk, then run modmirror fsck", "err", Printable(err))
	}
}

// record remembers err if it is the first unrepairable error, and reports whether to log it.
func (d *damageLog) record(err error) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	isNew := d.firstErr == nil && !errors.Is(err, errInlineDamaged)
	if isNew {
		d.firstErr = err
	}

	if !isNew && time.Since(d.lastLogged) < damageLogInterval {
		return false
	}
	d.lastLogged = time.Now()
	return true
}

func (d *damageLog) err() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.firstErr
}

// Printable escapes unprintable characters in the text of err, which may quote a damaged row.
func Printable(err error) error {
	text := err.Error()
	if !strings.ContainsFunc(text, func(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) }) {
		return err
	}
	q := strconv.Quote(text)
	return artifact.WithText(err, strings.ReplaceAll(q[1:len(q)-1], `\"`, `"`))
}
