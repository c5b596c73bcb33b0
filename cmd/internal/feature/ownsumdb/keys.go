package ownsumdb

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"modmirror/cmd/internal/config"
	"modmirror/sumdb/own"
	"modmirror/sumdb/witness"
)

// Keys holds the signing keys and witnesses that are configured for the cluster's own
// checksum database.
type Keys struct {
	// db is a partial configuration that contains the signing keys and the names of the public
	// databases.
	db        own.Config
	witnesses []witness.Spec
}

// ReadKeys reads the key files that c names.
func ReadKeys(c *config.Node) (k Keys, err error) {
	if k.db, k.witnesses, err = c.OwnSumDB.Read(c.SumDB); err != nil {
		return k, err
	}
	// A node with --bucket-read-only is a test copy, and must not sign with the production keys.
	if c.Bucket.ReadOnly {
		k.db.Keys = nil
	}

	for _, key := range k.db.Keys {
		// hideFiles redacts these paths in messages. Make them absolute, because a relative name
		// such as "key" could match an ordinary word.
		if key.File, err = filepath.Abs(key.File); err != nil {
			return k, err
		}
	}
	return k, nil
}

// signers holds the witness clients and key file paths for the cluster's own checksum database.
// They are updated whenever the configuration is reloaded.
type signers struct {
	witnesses *witness.Group
	// files lists every key file used so far. Replaced files are kept, because error messages may
	// still mention them.
	files    map[string]bool
	redactor atomic.Pointer[strings.Replacer]
}

// open creates the witness clients, without contacting them, and records the key files that
// hideFiles must redact.
func (s *signers) open(c *Config, k Keys) {
	s.witnesses = witness.New(witness.Config{
		Witnesses: k.witnesses,
		Transport: c.Transport,
		UserAgent: c.Settings.Build.UserAgent(),
		Log:       c.Log,
		Metrics:   c.Metrics,
	})

	if s.files == nil {
		s.files = map[string]bool{}
	}
	for _, key := range k.db.Keys {
		s.files[key.File] = true
	}

	var pairs []string
	// Use reverse order, so that a path such as "key2" is replaced before its prefix "key" can
	// match.
	for _, file := range slices.Backward(slices.Sorted(maps.Keys(s.files))) {
		pairs = append(pairs, file, "(key file)")
	}
	s.redactor.Store(strings.NewReplacer(pairs...))
}

// hideFiles redacts the paths of key files from text, so that it can be shown publicly in /status
// and on the web pages.
func (s *signers) hideFiles(text string) string { return s.redactor.Load().Replace(text) }
