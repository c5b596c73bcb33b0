package server

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/bucket"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/printable"
	"modmirror/replicate/cluster"
	"modmirror/sumdb/witness"
)

// agreement compares the settings that must be equal on all nodes of a cluster. Each node puts a
// hash of each such setting into the status that it sends to its peers. It also sends its private
// module patterns in full, so that a peer with other patterns can still keep those paths secret.
type agreement struct {
	mu sync.Mutex // guards the fields below
	// digests maps each flag name to a hash of its value on this node. The map is shared with
	// callers, so it is replaced rather than modified.
	digests map[string]string
	// entries lists this node's private module patterns; see [cluster.Status.Entries].
	entries []string
	// others holds the private module patterns of the other nodes, by node ID.
	others map[string]peerPatterns
}

// peerPatterns holds another node's private module patterns, both as text and compiled.
type peerPatterns struct {
	patterns []string
	list     *private.List
}

// maxPatternBytes limits the total size of the private patterns in a node's status. If they are
// larger, the node sends only their hash.
const maxPatternBytes = 16 << 10

func newAgreement(c config.Node) *agreement {
	a := &agreement{others: map[string]peerPatterns{}}
	a.set(c)
	return a
}

// local returns the hashes of this node's settings, and its private module patterns.
func (a *agreement) local() (digests map[string]string, entries []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.digests, a.entries
}

// set records the settings of this node. c must be valid. Settings that name files, or that may
// differ between zones, are left out.
func (a *agreement) set(c config.Node) {
	specs, _ := config.ParseDatabases(c.SumDB)
	values := map[string]any{
		"private":             c.Private.Rights(),
		"sumdb":               keysOf(specs),
		"require-login":       c.Access.RequireLogin,
		"oidc":                slices.SortedFunc(slices.Values(c.Access.OIDC), config.CompareIssuers),
		"voters":              c.Cluster.Voters,
		"max-size":            c.Retention.MaxSize,
		"no-malware-blocks":   c.Malware.Off,
		"malware-recheck":     c.Malware.Every,
		"bucket":              bucket.Address(c.Bucket.URL),
		"bucket-keep":         c.Bucket.Keep,
		"audit-keep":          c.Ledger.AuditKeep,
		"vulndb":              c.Ledger.VulnDB != "",
		"webhook-secret-file": c.Access.WebhookSecret != "",
		"obey":                c.KeepsAll(),
	}

	// The next two settings matter only on nodes that have a signing key.
	if len(c.OwnSumDB.KeyFiles) > 0 {
		var witnesses []string
		specs, _ := witness.ParseSpecs(c.OwnSumDB.Witnesses)
		for _, spec := range specs {
			witnesses = append(witnesses, spec.Key)
		}
		values["own-sumdb-witness"] = slices.Sorted(slices.Values(witnesses))
		values[ownBucketFlag] = c.Bucket.OwnSumDB
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.digests = map[string]string{}
	a.entries = c.Private.Patterns()
	for flag, value := range values {
		text, _ := json.Marshal(value) // marshaling these types cannot fail
		a.digests[flag] = fmt.Sprintf("%.6x", sha256.Sum256(text))
	}
	if len(strings.Join(a.entries, ",")) > maxPatternBytes {
		a.entries = nil
	}
}

// record saves the private module patterns from another node's status. They are remembered even
// while that node is down.
func (a *agreement) record(s *cluster.Status) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if slices.Equal(s.Entries, a.others[s.ID].patterns) {
		return
	}

	var entries []private.Entry
	for _, pattern := range s.Entries {
		match, public := strings.CutPrefix(pattern, "!")
		entries = append(entries, private.Entry{Match: match, Public: public})
	}
	// The error is ignored, because the other node has already validated its patterns.
	list, _ := private.New(entries...)
	a.others[s.ID] = peerPatterns{patterns: s.Entries, list: list}
}

// hiddenBy returns the IDs of the nodes that treat path as private. It considers only nodes whose
// private patterns differ from this node's.
func (a *agreement) hiddenBy(path string) (ids []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, o := range a.others {
		if !slices.Equal(o.patterns, a.entries) && o.list.IsHidden(path) {
			ids = append(ids, id)
		}
	}
	return ids
}

// differences returns a message for each setting that differs between nodes. Names are sorted, so
// that all nodes that can reach the same members report identical messages.
func (a *agreement) differences(self string, others []cluster.Status) (all []string) {
	digests, _ := a.local()
	for _, flag := range slices.Sorted(maps.Keys(digests)) {
		names := map[string][]string{digests[flag]: {self}}
		for _, s := range others {
			if digest, ok := s.Settings[flag]; ok {
				names[digest] = append(names[digest], printable.Text(s.Name))
			}
		}
		if len(names) == 1 {
			continue
		}

		var groups []string
		for _, group := range names {
			groups = append(groups, strings.Join(slices.Sorted(slices.Values(group)), ", "))
		}
		slices.Sort(groups)
		all = append(all, fmt.Sprintf("the setting %q must be equal on all nodes, but differs between %s; compare them with modmirror config check",
			flag, strings.Join(groups, " and ")))
	}
	return all
}

const ownBucketFlag = "own-sumdb-bucket"

// peersUseOwnBucket reports whether another node may be running with --own-sumdb-bucket. It is
// called only on a node without that flag, so a peer whose setting differs must have the flag.
func (n *Node) peersUseOwnBucket() bool {
	digests, _ := n.agreement.local()
	for _, member := range n.members.Others() {
		status, _, ok := n.members.LastStatus(member.ID)
		if !ok || status.Settings == nil {
			return true // the peer's settings are unknown
		}

		// Only nodes with a signing key report this setting.
		if digest, ok := status.Settings[ownBucketFlag]; ok && digest != digests[ownBucketFlag] {
			return true
		}
	}
	return false
}
