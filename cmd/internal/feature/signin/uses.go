package signin

import (
	"context"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

const (
	// tokenUseInterval is how often the node records token usage in the catalog. The use of any one
	// token is recorded at most once a day.
	tokenUseInterval = 5 * time.Minute
	// flushTimeout is how long a stopping node waits for a quorum.
	flushTimeout = time.Second
	// savedRetry is the pause between the attempts to commit the uses from before a restart.
	savedRetry = time.Second

	usesFileName   = "token-uses.json"
	usesFileFormat = 1
)

// usesFile has the uses that a stopping node could not commit, as the last nodes of a cluster cannot.
type usesFile struct {
	Format int       `json:"format"`
	Time   time.Time `json:"time"`
	IDs    []string  `json:"ids"`
}

func (c *Credentials) usesPath() string {
	return filepath.Join(c.config.Settings.DataDir, usesFileName)
}

// RecordUses periodically writes the last-used date of tokens to the catalog. It runs until
// ctx is done.
func (c *Credentials) RecordUses(ctx context.Context) {
	for c.commitSavedUses(ctx) != nil {
		if !task.Sleep(ctx, savedRetry) {
			return
		}
	}

	for task.Sleep(ctx, tokenUseInterval) {
		if err := c.commitUses(ctx); err != nil {
			c.config.Log.Debug("the last use of tokens is not recorded yet", "err", err)
		}
	}
}

// FlushUses records the remaining uses when the node stops. Without a quorum, it saves them for the
// next start.
func (c *Credentials) FlushUses(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	if c.commitUses(ctx) == nil {
		return
	}

	_, err := c.Access.RecordUses(math.MaxInt, func(ids []string) error {
		ids = slices.Concat(ids, c.savedUses().IDs)
		slices.Sort(ids)
		return disk.ReplaceJSON(c.usesPath(), usesFile{usesFileFormat, c.People.Now(), slices.Compact(ids)})
	})
	if err != nil {
		c.config.Log.Warn("cannot save which tokens were used in the last minutes", "err", err)
	}
}

func (c *Credentials) commitUses(ctx context.Context) (err error) {
	commit := func(ids []string) error { return c.config.Replica.Tokens.TokensUsed(ctx, c.People.Now(), ids) }
	for more := true; more && err == nil; {
		more, err = c.Access.RecordUses(catalog.MaxUsed, commit)
	}
	return err
}

// savedUses reads the file. An unusable one counts as absent, because each token's next use replaces it.
func (c *Credentials) savedUses() (file usesFile) {
	if _, err := disk.ReadJSON(c.usesPath(), &file); err != nil || file.Format != usesFileFormat || file.Time.Unix() < 0 {
		return usesFile{}
	}
	return file
}

// commitSavedUses commits and deletes the file, if there is one.
func (c *Credentials) commitSavedUses(ctx context.Context) error {
	file := c.savedUses()
	if len(file.IDs) == 0 {
		return nil
	}

	for ids := range slices.Chunk(file.IDs, catalog.MaxUsed) {
		if err := c.config.Replica.Tokens.TokensUsed(ctx, file.Time, ids); err != nil {
			return err
		}
	}
	_ = os.Remove(c.usesPath()) // a second commit would change nothing
	return nil
}
