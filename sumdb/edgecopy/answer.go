package edgecopy

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/sumdb"
)

// answer is a verified lookup response.
type answer struct {
	body    []byte // the response body: the record, followed by a signed tree head
	private bool   // whether the record is for a private version
	legacy  bool   // whether newer clients reject the record
	zip     string // the h1 sum of the zip
	mod     string // the h1 sum of go.mod
}

const maxAnswer = artifact.MaxRecord + artifact.MaxTreeHead

func (c *logCopy) answerFile(m module.Version) string {
	name := fmt.Sprintf("%x", sha256.Sum256([]byte(m.String())))
	return filepath.Join(c.dir, "lookup", name[:2], name[2:])
}

// storedAnswer returns the response for m from memory or disk, without contacting the centre.
func (c *logCopy) storedAnswer(ctx context.Context, m module.Version) (answer, bool) {
	if a, ok := c.answers.Get(m); ok {
		return a, true
	}

	a, err := c.readAnswer(ctx, m)
	if err == nil {
		c.cacheAnswer(m, a)
	}
	return a, err == nil
}

func (c *logCopy) readAnswer(ctx context.Context, m module.Version) (answer, error) {
	msg, err := os.ReadFile(c.answerFile(m))
	if err != nil {
		return answer{}, err
	}
	return c.verifyAnswer(ctx, m, msg, fromDisk)
}

func (c *logCopy) cacheAnswer(m module.Version, a answer) {
	c.answers.Put(m, a, int64(2*len(a.body)), 0)
}

func (c *logCopy) saveAnswer(m module.Version, a answer) error {
	file := c.answerFile(m)
	if err := os.MkdirAll(filepath.Dir(file), 0o750); err != nil {
		return err
	}

	// The file may have a legacy record, which a failed write must not destroy.
	tmp := file + disk.TempMark + rand.Text()
	defer os.Remove(tmp)
	if err := os.WriteFile(tmp, a.body, 0o640); err != nil {
		return err
	}
	return os.Rename(tmp, file)
}

// fetchAnswer looks up m at the centre. The sums in the response must match those in the given
// record, which this node has already verified.
func (c *logCopy) fetchAnswer(ctx context.Context, m module.Version, record artifact.Record) (answer, error) {
	zip, mod, err := record.Sums(m)
	if err != nil {
		return answer{}, err
	}

	escaped, err := sumdb.Escape(m)
	if err != nil {
		return answer{}, err
	}

	msg, err := c.get(ctx, "lookup/"+escaped, maxAnswer)
	if err != nil {
		return answer{}, err
	}

	a, err := c.verifyAnswer(ctx, m, msg, fromCentre)
	if err != nil {
		return answer{}, err
	}
	if a.zip != zip || a.mod != mod {
		return answer{}, fmt.Errorf("%s has the sums %s and %s for %s, but this mirror has verified %s and %s: %w",
			c.name, a.zip, a.mod, m, zip, mod, artifact.ErrVerification)
	}

	c.cacheAnswer(m, a)
	return a, nil
}

// verifyAnswer verifies a lookup response for m. Afterwards c contains every tile that a client
// with an empty cache needs to verify it too.
func (c *logCopy) verifyAnswer(ctx context.Context, m module.Version, msg []byte, from origin) (answer, error) {
	id, text, signed, err := tlog.ParseRecord(msg)
	if err != nil {
		return answer{}, fmt.Errorf("the response from %s is not a record: %v: %w", c.name, err, artifact.ErrMalformed)
	}

	h, err := c.openHead(signed)
	if err != nil {
		return answer{}, err
	}
	// Check the head before the record, so that a fork is detected even if the record is invalid.
	if err := c.accept(ctx, h, from); err != nil {
		return answer{}, err
	}

	if id < 0 || id >= h.tree.N {
		return answer{}, fmt.Errorf("record %d of %s is not in the tree of %d records that it came with: %w",
			id, c.name, h.tree.N, artifact.ErrMalformed)
	}
	hashes, err := c.reader(ctx, c.head.Load().tree, from).ReadHashes([]int64{tlog.StoredHashIndex(0, id)})
	if err != nil {
		return answer{}, err
	}
	if hashes[0] != tlog.RecordHash(text) {
		return answer{}, fmt.Errorf("record %d of %s has another hash in the signed tree: %w",
			id, c.name, artifact.ErrVerification)
	}

	// A private record has only the two go.sum lines. A public one has a third line that identifies
	// its source; see [artifact.Logged.Text].
	a := answer{private: bytes.Count(text, []byte("\n")) == 2, legacy: sumdb.IsLegacyRecord(text)}
	a.zip, a.mod, err = sumdb.SumsOf(artifact.Record{Database: c.name, ID: id, Text: text}, m)
	if err != nil {
		return answer{}, err
	}

	record, err := tlog.FormatRecord(id, text)
	a.body = slices.Concat(record, signed)
	return a, err
}
