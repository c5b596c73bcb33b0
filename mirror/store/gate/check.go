package gate

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/store"
)

// checkZip checks that the draft is a valid module zip with the hash given in the manifest. The
// caller must already have verified the manifest's record.
func (g *Gate) checkZip(ctx context.Context, d *store.Draft, man artifact.Manifest) error {
	sums, err := g.sumZip(ctx, d, man.Module)
	if artifact.IsBadData(err) {
		// An invalid zip has no h1 hash, so report its SHA-256. The hashes come before the cause in
		// case the message gets truncated.
		return fmt.Errorf("not a module zip: upstream sha256:%v (%d bytes), %s %s (zip): %w",
			d.Ref().Digest, d.Size(), recordSource(man), man.ZipSum, err)
	}
	if err != nil {
		return err
	}
	return compareSums(sums, man)
}

// sumZip checks that d is a module zip of mv, and returns its sums.
func (g *Gate) sumZip(ctx context.Context, d *store.Draft, mv module.Version) (artifact.ZipSums, error) {
	done, err := g.config.Checks.Take(ctx)
	if err != nil {
		return artifact.ZipSums{}, err
	}
	defer done()
	return artifact.CheckZip(ctx, d, d.Size(), mv)
}

// compareSums checks a zip's h1 hash against the manifest. It does not compare the go.mod inside
// the zip with the .mod file, which has its own hash. The two can legitimately differ, for example
// if .gitattributes contains "* text eol=crlf".
func compareSums(sums artifact.ZipSums, man artifact.Manifest) error {
	if sums.H1 != man.ZipSum {
		return &mismatchError{got: sums.H1, want: man.ZipSum, line: "zip", wantFrom: recordSource(man)}
	}
	return nil
}

// checkMod checks a downloaded go.mod against the hash in the manifest. It returns the contents, or
// nil if the file is large.
func checkMod(d *store.Draft, man artifact.Manifest) ([]byte, error) {
	if sum := artifact.ModSumOf(d.Ref().Digest); sum != man.ModSum {
		return nil, &mismatchError{
			got:      sum,
			want:     man.ModSum,
			line:     "go.mod",
			wantFrom: recordSource(man),
		}
	}
	if d.Size() > fairshare.LargeSize {
		return nil, nil
	}
	return readDraft(d)
}

// checkInfo validates a downloaded info. The record has no hash for an info, so only the version in
// it can be verified.
func (in *intake) checkInfo(d *store.Draft) error {
	b, err := readDraft(d)
	if err == nil {
		in.data, err = artifact.CanonicalInfo(b, in.man.Module)
	}
	return err
}

func readDraft(d *store.Draft) ([]byte, error) {
	b := make([]byte, d.Size())
	if n, err := d.ReadAt(b, 0); n < len(b) {
		return nil, fmt.Errorf("read a draft back: %v: %w", err, artifact.ErrUnavailable)
	}
	return b, nil
}

// mismatchError is the error for an artifact whose hash differs from the one in its record.
type mismatchError struct {
	got, want string // go.sum hashes
	line      string // which line of the record: "zip" or "go.mod"
	wantFrom  string // where the expected hash came from; see recordSource
}

// recordSource returns the origin of the manifest's hashes, for use in error messages.
func recordSource(man artifact.Manifest) string {
	if man.Record.IsOwn() {
		return "this cluster"
	}
	return "sumdb"
}

func (e *mismatchError) Error() string {
	return fmt.Sprintf("checksum mismatch: upstream %s, %s %s (%s): %v",
		e.got, e.wantFrom, e.want, e.line, artifact.ErrVerification)
}
func (e *mismatchError) Unwrap() error { return artifact.ErrVerification }

// reasonOf returns the metric label for a verification failure: FailSum or FailContent.
func reasonOf(err error) string {
	if _, ok := errors.AsType[*mismatchError](err); ok {
		return FailSum
	}
	return FailContent
}
