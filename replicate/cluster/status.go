package cluster

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// Status is the report that a node sends to its peers every second or two.
type Status struct {
	MemberView
	Root       string `json:"root"`     // root hash of the catalog's Merkle tree at Seq
	Proves     int64  `json:"proves"`   // the node stores the proof tiles for all changes below this seq
	Starts     uint64 `json:"starts"`   // how many times the node's data directory has been opened
	Fetches    bool   `json:"fetches"`  // the node's upstream responds, and it accepts new artifacts
	Draining   bool   `json:"draining"` // the node is shutting down
	NoBlobs    string `json:"noBlobs"`  // why the node refuses blobs from peers; empty if it accepts them
	Slow       string `json:"slow"`     // why the node is slow; empty if it is not, or runs an older release
	LastResort bool   `json:"last"`     // the node is slow, and fetches only if no better node can

	// Private has a key for each private entry for which the node has an upstream. The value is
	// true if that upstream is not responding. Older releases omit the field.
	Private map[string]bool `json:"private,omitempty"`

	Now time.Time `json:"now,omitzero"` // the current time according to the sender's clock

	ActiveLeader bool `json:"inOffice"` // see [replicate.Node.IsActiveLeader]

	Lease      time.Duration `json:"lease,omitempty"`      // how long a deposed leader may think it leads, in ns
	Priority   int           `json:"priority,omitempty"`   // the value of --leader-priority
	KeepLeader time.Duration `json:"keepLeader,omitempty"` // see [Members.PinnedFor], in ns

	// Rules identifies the latest token and policy changes that the node has applied. Older
	// releases omit this field and the next four.
	Rules *Rules `json:"rules,omitempty"`
	// Settings maps each flag that must be the same on all nodes to a digest of its value.
	Settings map[string]string `json:"settings,omitempty"`
	// Entries lists the patterns of all private entries. Public exceptions begin with "!".
	Entries []string `json:"entries,omitempty"`
	// Signs lists the names of the cluster's own checksum database for which the node has a usable
	// signing key.
	Signs []string `json:"signs,omitempty"`
	// LostHeads holds signed tree heads that are missing from the node's copy of the cluster's own
	// log, keyed by database name.
	LostHeads map[string]tlog.Tree `json:"lostHeads,omitempty"`

	// Covered is the result of [replicate.Progress.Covered]. It is set only if it exceeds Applied.
	Covered uint64 `json:"covered,omitempty"`
	// Unreached lists the IDs of the members that the node cannot reach. It is nil only if the node
	// runs an older release.
	Unreached []string `json:"unreached,omitzero"`

	Follows bool            `json:"follows,omitempty"` // the node runs with --follow
	Feed    json.RawMessage `json:"feed,omitempty"`    // the progress of --follow; see package feed
}

// canLead reports whether the node is healthy enough to vote and lead.
func (s Status) canLead() bool {
	return s.Ready == "ok" && s.Writes == "ok" && !s.Draining && s.NoBlobs == "" && s.Slow == ""
}

// fetches reports whether the node can fetch the modules of a private entry, either normally or as
// a last resort. An empty entry stands for public modules. The answer depends on the entry because
// each upstream can fail independently.
func (s Status) fetches(entry string) (normally, lastResort bool) {
	lastResort = s.Fetches || s.Silent != "" || s.LastResort
	if entry == "" {
		return s.Fetches, lastResort
	}
	silent, ok := s.Private[entry]
	return ok && lastResort && !silent && s.Slow == "", ok && lastResort
}

// Holds returns the seq below which the node stores all blobs and all tiles.
func (s Status) Holds() int64 { return min(s.Blobs, s.Proves) }

// ParseStatus returns the *[Status] that a peer sent, or nil if b is malformed. It truncates the
// texts and makes them printable, because a peer may send anything.
func ParseStatus(b json.RawMessage) any {
	var s Status
	if json.Unmarshal(b, &s) != nil {
		return nil
	}

	for _, text := range []*string{&s.Version, &s.Profile, &s.Ready, &s.Writes, &s.Disk, &s.Silent, &s.Slow} {
		*text = artifact.PlainText(*text)
	}
	for i := range s.WAN {
		s.WAN[i].From = artifact.PlainText(s.WAN[i].From)
	}
	for i, p := range s.Problems {
		s.Problems[i] = Problem{artifact.PlainText(p.Kind), artifact.PlainText(p.Text)}
	}
	for i := range s.Heads {
		s.Heads[i].Database = artifact.PlainText(s.Heads[i].Database)
	}
	return &s
}

// statusTTL is how long a node reuses its encoded status, since many peers ask for it.
const statusTTL = time.Second

// ownStatus caches this node's encoded status. The cache is invalidated immediately when the node
// starts draining or applies a rule change.
type ownStatus struct {
	self         func(context.Context) Status
	isDraining   func() bool
	currentRules func() Rules

	mu       sync.Mutex
	at       time.Time // guarded by mu; when the cached status was built
	draining bool      // guarded by mu; whether the node was draining at that time
	rules    Rules     // guarded by mu; the node's rules at that time
	body     json.RawMessage
}

// encoded returns this node's status as JSON, or nil if ctx is done before it is built.
func (o *ownStatus) encoded(ctx context.Context) json.RawMessage {
	o.mu.Lock()
	defer o.mu.Unlock()

	draining, rules := o.isDraining(), o.currentRules()
	if time.Since(o.at) < statusTTL && draining == o.draining && rules == o.rules {
		return o.body
	}

	now := time.Now()
	s := o.self(ctx)
	s.Rules = &rules
	s.Now = now.UTC().Truncate(time.Second)
	// Peers assume that a leader's status is at most one lease older than their request. Caching
	// can make it older by statusTTL, so report a longer lease.
	s.Lease += statusTTL
	if ctx.Err() != nil {
		return nil // the status may be incomplete
	}

	b, err := json.Marshal(s)
	if err != nil {
		panic(err) // a Status can always be encoded
	}
	o.at, o.body = now, b
	o.draining, o.rules = draining, rules
	return o.body
}
