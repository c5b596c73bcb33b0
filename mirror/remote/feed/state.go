package feed

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/disk"
)

// StateName is the name of the file in the data directory that records how far the source's feed
// has been copied.
const StateName = "feed.json"

const (
	stateFormat = 1
	maxState    = 64 << 20 // maximum size of the state file, in bytes
)

// state is the content of [StateName]:
//
//	{"format":1,"source":"https://mirror.example","feed":"C…","cluster":"D…","since":"2026-01-02T03:04:05.000006Z","owed":[…]}
//
// Every entry before Since has been copied, is in the retry list, or has been abandoned. This
// remains true as long as the source and target keep their cluster ids, so any node of the target
// can resume from the file, even from an old copy. Rereading an entry costs only a check that it is
// stored.
type state struct {
	Format  int           `json:"format"`
	Source  string        `json:"source"`            // the URL of the source
	Feed    string        `json:"feed"`              // the source's cluster id; "" if it sends none
	Cluster string        `json:"cluster"`           // the target's cluster id
	Since   time.Time     `json:"since,omitzero"`    // the cursor: the timestamp at which reading resumes
	Retries []FailedEntry `json:"owed,omitempty"`    // failed entries that are retried
	GivenUp int           `json:"givenUp,omitempty"` // failed versions that are no longer retried
	// Through is the time up to which all entries have been copied, except for those in Retries.
	Through time.Time `json:"through,omitzero"`
	// Changed describes the last change at the source, such as a restore, that forced the follower
	// to rewind its cursor.
	Changed string `json:"changed,omitempty"`
}

// FailedEntry is a feed entry that could not be copied. It is retried separately, so that the
// cursor can move past it.
type FailedEntry struct {
	Path    string    `json:"path"`
	Version string    `json:"version"`
	At      time.Time `json:"at"` // the timestamp of the entry
	Parts   []string  `json:"parts,omitempty"`
	// Refused is set if the error is probably permanent, such as a failed verification, rather than
	// a download failure.
	Refused bool      `json:"refused"`
	Reason  string    `json:"reason"`
	First   time.Time `json:"first"` // time of the first attempt
	Tries   int       `json:"tries"`

	retryAt         time.Time // earliest time of the next attempt
	inProgress      bool
	triesSinceStart int // number of attempts since this process started

	// The remaining fields are used only if Config.Once is set.
	failingSince  time.Time // when fetches of this version, or from its host, began failing
	worthRetrying bool      // whether the last error is temporary and still worth retrying
}

func (e *FailedEntry) entry() Entry {
	return Entry{Path: e.Path, Version: e.Version, Timestamp: e.At, Parts: e.Parts}
}

func (e *FailedEntry) module() module.Version {
	return module.Version{Path: e.Path, Version: e.Version}
}

// retryIndex returns the index of mv in the retry list, or -1.
func (s *state) retryIndex(mv module.Version) int {
	return slices.IndexFunc(s.Retries, func(o FailedEntry) bool { return o.module() == mv })
}

// loadState reads the saved state. If the file is missing, it returns an empty state. If the file
// is unusable, it returns an empty state and the reason.
func loadState(root *os.Root, source, cluster string) (s state, err error) {
	empty := state{Format: stateFormat, Source: source, Cluster: cluster}
	f, err := root.Open(StateName)
	if errors.Is(err, fs.ErrNotExist) {
		return empty, nil
	}
	if err != nil {
		return empty, err
	}
	defer f.Close()

	b, err := io.ReadAll(io.LimitReader(f, maxState))
	if err != nil {
		return empty, err
	}
	if err := json.Unmarshal(b, &s); err != nil {
		return empty, err
	}

	switch {
	case s.Format != stateFormat:
		return empty, fmt.Errorf("it has format %d, and this version knows format %d", s.Format, stateFormat)
	case s.Source != source && s.Feed == "": // a source that has a cluster id may change its URL
		return empty, fmt.Errorf("it belongs to another source, %s", s.Source)
	case s.Cluster != cluster:
		return empty, fmt.Errorf("it belongs to cluster %q, and this one is %q", s.Cluster, cluster)
	}

	s.Source = source
	return s, nil
}

// save writes s durably.
func (s state) save(root *os.Root) error {
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return disk.ReplaceIn(root, StateName, b)
}
