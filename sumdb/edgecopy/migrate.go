package edgecopy

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/sumdb"
)

// Newer clients reject legacy records; see [artifact.Logged.Text]. Once the centre replaces them, an
// edge fetches each such response again: in the background, or sooner if a client needs it. The
// edge serves the legacy record until that succeeds.

const (
	// refetchWait is how long a client waits for a replacement. The centre itself waits up to 2s.
	refetchWait = 3 * time.Second
	// refetchPause is how long clients do not wait for replacements after such a timeout.
	refetchPause = 30 * time.Second

	answerDirs = 256 // number of directories below lookup/
)

var errNotReplaced = fmt.Errorf("the primary mirror has not replaced a legacy record yet: %w", artifact.ErrUnavailable)

// replaces reports whether the centre can sign a replacement for the record in a.
func (n Name) replaces(a answer) bool { return a.legacy && n.Migrates && !n.Ended }

// refetchAnswer returns the centre's current response for m, or the stored one if that fails.
func (c *logCopy) refetchAnswer(ctx context.Context, m module.Version, stored answer) answer {
	timedOut := c.refetchTimedOut.Load()
	isPaused := timedOut != nil && time.Since(*timedOut) < refetchPause
	if isPaused || c.isCentreDown() {
		return stored
	}

	fetchCtx, cancel := context.WithTimeout(ctx, refetchWait)
	defer cancel()

	a, err := c.fetchAnswer(fetchCtx, m, artifact.NewOwnRecord(m, stored.zip, stored.mod))
	if err != nil && fetchCtx.Err() != nil && ctx.Err() == nil {
		c.refetchTimedOut.Store(new(time.Now()))
	}
	if err != nil || a.private {
		return stored
	}

	// Ignore a failed write, which leaves the legacy record on disk.
	_ = c.saveAnswer(m, a)
	return a
}

// findLegacy adds to c.missing the versions whose responses on disk have a legacy record. It reports
// whether it stopped because c.missing has a full batch.
func (c *logCopy) findLegacy(ctx context.Context) (full bool) {
	for ; c.nextAnswerDir < answerDirs && ctx.Err() == nil; c.nextAnswerDir++ {
		if len(c.missing) >= batchRecords {
			return true
		}

		// Errors are ignored, because a response that cannot be read is fetched again anyway.
		dir := filepath.Join(c.dir, "lookup", fmt.Sprintf("%02x", c.nextAnswerDir))
		files, _ := os.ReadDir(dir)
		for _, file := range files {
			m, ok := legacyVersionIn(filepath.Join(dir, file.Name()))
			if !ok {
				continue
			}
			if a, err := c.readAnswer(ctx, m); err == nil {
				record := artifact.NewOwnRecord(m, a.zip, a.mod)
				record.Database = c.name // the version is public, so errors may name it
				c.missing[m] = record
			}
		}
	}
	return false
}

// legacyVersionIn returns the version of the response in a file, if that has a legacy record. It
// does not verify the response.
func legacyVersionIn(file string) (m module.Version, ok bool) {
	msg, err := os.ReadFile(file)
	if err != nil {
		return m, false
	}
	_, text, _, err := tlog.ParseRecord(msg)
	if err != nil || !sumdb.IsLegacyRecord(text) {
		return m, false
	}

	_, err = fmt.Sscan(string(text), &m.Path, &m.Version)
	return m, err == nil
}
