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
	Proves     int64  `json:"proves"`   // the node stores the tiles for the leaves below this seq
	Starts     uint64 `json:"starts"`   // how often its data directory was opened
	Fetches    bool   `json:"fetches"`  // its upstream answers, and it accepts new artifacts
	Draining   bool   `json:"draining"` // it is about to stop
	NoBlobs    string `json:"noBlobs"`  // why it accepts no blobs from peers; "": it does
	Slow       string `json:"slow"`     // why the node is slow; "": not slow, or an older release
	LastResort bool   `json:"last"`     // it is slow, and fetches only if no better node can

	// Private has a key for each private entry that the node has an upstream for. The value is
	// true if that upstream is silent. Older releases omit the field.
	Private map[string]bool `json:"private,omitempty"`

	Now time.Time `json:"now,omitzero"` // by the sender's clock

	ActiveLeader bool `json:"inOffice"` // the node leads, and has all commits older than one lease

	Lease      time.Duration `json:"lease,omitempty"`      // how long a deposed leader may think it leads, in ns
	Priority   int           `json:"priority,omitempty"`   // --leader-priority
	KeepLeader time.Duration `json:"keepLeader,omitempty"` // see [Members.PinnedFor], in ns

	// Rules says how new the node's rules are. Older releases omit it, and the next four fields.
	Rules *Rules `json:"rules,omitempty"`
	// Settings has digests of the settings that must be equal on all nodes, by flag.
	Settings map[string]string `json:"settings,omitempty"`
	// Entries has the patterns of all private entries. Public exceptions begin with "!".
	Entries []string `json:"entries,omitempty"`
	// Signs has the names of the own checksum database for which the node has a usable key.
	Signs []string `json:"signs,omitempty"`
	// LostHeads has the signed heads that the node's own log does not contain, by name.
	LostHeads map[string]tlog.Tree `json:"lostHeads,omitempty"`

	// Covered is set if it exceeds Applied, see [replicate.Progress.Covered].
	Covered uint64 `json:"covered,omitempty"`
	// Unreached has the IDs of the members that do not answer the node. nil: an older release.
	Unreached []string `json:"unreached,omitzero"`

	Follows bool            `json:"follows,omitempty"` // it runs with --follow
	Feed    json.RawMessage `json:"feed,omitempty"`    // its progress in following; see package feed
}

// canLead reports whether the node is healthy enough to vote and lead.
func (s Status) canLead() bool {
	return s.Ready == "ok" && s.Writes == "ok" && !s.Draining && s.NoBlobs == "" && s.Slow == ""
}

// fetches reports whether the node fetches the modules of a private entry ("": public modules),
// normally or as a last resort. Public and private upstreams fail independently.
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

// ownStatus caches the status of this node. A change of draining or rules ends the cache at once.
type ownStatus struct {
	self         func(context.Context) Status
	isDraining   func() bool
	currentRules func() Rules

	mu       sync.Mutex
	at       time.Time // guarded by mu; when body was made
	draining bool      // guarded by mu; the result of isDraining when body was made
	rules    Rules     // guarded by mu; the rules in body
	body     json.RawMessage
}

// encoded returns the encoded status, or nil if ctx ends first.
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
	s.Lease += statusTTL // peers count the lease from their request, and the status may be cached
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
