package artifact

import (
	"encoding/base64"
	"fmt"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
)

// MaxRecord is the maximum size of a record's text. A typical one is 150 to 300 bytes.
const MaxRecord = 64 << 10

// Record is a checksum database's entry for one module version, with its inclusion proof
// (go.dev/design/25530-sumdb). [Record.Check] needs only the root hash of the signed tree, so the
// sender of a record need not be trusted.
type Record struct {
	Database string           // the database's name, "sum.golang.org"
	ID       int64            // the record's index in the database's log
	Text     []byte           // go.sum lines, exactly as they are hashed into the tree
	TreeSize int64            // the size of the tree that Proof is for; ID < TreeSize
	Proof    tlog.RecordProof // proves that the tree contains Text at index ID
}

// IsZero reports whether r is empty.
func (r Record) IsZero() bool { return r.Database == "" && r.Text == nil }

// Sums returns the go.sum hashes of m's zip and go.mod. It returns [ErrVerification] if either line
// is missing, malformed or contradicted by another. Accepting a record without the expected line
// would bypass verification (CVE-2026-42501). Like the go command, Sums ignores all other lines.
func (r Record) Sums(m module.Version) (zip, mod string, err error) {
	text := string(r.Text)
	if err := checkText(text); err != nil {
		return "", "", fmt.Errorf("record %d of %s: %v: %w", r.ID, r.Database, err, ErrVerification)
	}

	for line := range strings.Lines(text) {
		fields := strings.Split(strings.TrimSuffix(line, "\n"), " ")
		if len(fields) < 2 || fields[0] != m.Path {
			continue
		}

		var dst *string
		switch fields[1] {
		case m.Version:
			dst = &zip
		case m.Version + "/go.mod":
			dst = &mod
		default:
			continue
		}

		if len(fields) != 3 || !strings.Contains(fields[2], ":") {
			return "", "", fmt.Errorf("record %d of %s has the malformed line %q: %w",
				r.ID, r.Database, line, ErrVerification)
		}
		sum := fields[2]
		if !strings.HasPrefix(sum, "h1:") {
			continue // ignore other hash algorithms
		}
		conflicts := *dst != "" && *dst != sum
		if !validH1(sum) || conflicts {
			return "", "", fmt.Errorf("record %d of %s has conflicting or malformed h1 lines for %s: %q: %w",
				r.ID, r.Database, m, text, ErrVerification)
		}
		*dst = sum
	}

	if zip == "" {
		return "", "", fmt.Errorf("record %d of %s lacks the line %q: %w",
			r.ID, r.Database, m.Path+" "+m.Version+" h1:…", ErrVerification)
	}
	if mod == "" {
		return "", "", fmt.Errorf("record %d of %s lacks the line %q: %w",
			r.ID, r.Database, m.Path+" "+m.Version+"/go.mod h1:…", ErrVerification)
	}
	return zip, mod, nil
}

// Check verifies that r is included in the tree of r.TreeSize records that has this root hash. A
// failure matches [ErrVerification]. The result depends only on r and root, because every node
// repeats the check when it applies a manifest.
func (r Record) Check(root tlog.Hash) error {
	if err := checkText(string(r.Text)); err != nil {
		return fmt.Errorf("record %d of %s: %v: %w", r.ID, r.Database, err, ErrVerification)
	}
	if r.TreeSize > MaxTreeSize {
		return fmt.Errorf("record %d of %s claims a tree of %d records: %w",
			r.ID, r.Database, r.TreeSize, ErrVerification)
	}
	if r.ID < 0 || r.ID >= r.TreeSize {
		return fmt.Errorf("record id %d is outside of the tree of %d records of %s: %w",
			r.ID, r.TreeSize, r.Database, ErrVerification)
	}

	if err := tlog.CheckRecord(r.Proof, r.TreeSize, root, r.ID, tlog.RecordHash(r.Text)); err != nil {
		return fmt.Errorf("record %d of %s is not in its signed tree of %d records: %v: %w",
			r.ID, r.Database, r.TreeSize, err, ErrVerification)
	}
	return nil
}

// checkText returns an error if text is empty, exceeds MaxRecord, or is rejected by
// [tlog.FormatRecord].
func checkText(text string) error {
	if len(text) > MaxRecord {
		return fmt.Errorf("text of %d bytes is larger than %d", len(text), MaxRecord)
	}
	if _, err := tlog.FormatRecord(0, []byte(text)); err != nil || text == "" {
		return fmt.Errorf("text is not a valid record")
	}
	return nil
}

// validH1 reports whether s is a go.sum hash of the only algorithm in use: "h1:" and 32 bytes in
// base64.
func validH1(s string) bool {
	s, ok := strings.CutPrefix(s, "h1:")
	b, err := base64.StdEncoding.Strict().DecodeString(s)
	return ok && err == nil && len(b) == 32
}
