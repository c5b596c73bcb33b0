package history

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// State describes a history: its descent, and the changes that a choice against it would lose.
// Nodes exchange it as JSON. It names private modules.
type State struct {
	Cluster   string   `json:"cluster"`
	Index     uint64   `json:"index"`               // of the last applied entry; orders the states of one history
	Ancestors []string `json:"ancestors,omitempty"` // the clusters from which it was restored or recovered
	Rejected  []string `json:"rejected,omitempty"`  // one cluster id for each decision against a history

	IsTest   bool `json:"test,omitempty"`     // it runs with --bucket-read-only
	NoQuorum bool `json:"noQuorum,omitempty"` // the node that reported the state had no quorum
	// Incomplete means that its revocations are unknown, because it is of an older release or
	// cannot be read.
	Incomplete bool   `json:"incomplete,omitempty"`
	Upgraded   string `json:"upgraded,omitempty"` // see [catalog.Revocations]

	Tokens   map[string]Token   `json:"tokens,omitempty"`  // the valid tokens, by Token.Hash
	Revoked  map[string]bool    `json:"revoked,omitempty"` // the hashes of revoked and rotated secrets
	Removals []artifact.Removal `json:"removals,omitempty"`
	Blocks   []artifact.Block   `json:"blocks,omitempty"`
	Policy   artifact.Policy    `json:"policy,omitzero"`
	Uploads  map[string]string  `json:"uploads,omitempty"` // the sum of each zip, by path@version

	Key *Key `json:"key,omitempty"` // nil if it is unreadable, or if release 0.13.0 has sent the state
}

// Token holds the fields of a [catalog.Token] that a comparison needs.
type Token struct {
	Hash    string            `json:"hash"` // see [HashText]
	ID      string            `json:"id"`
	Kind    catalog.TokenKind `json:"kind,omitempty"`
	Name    string            `json:"name,omitempty"`
	Owner   string            `json:"owner,omitempty"`
	Parent  string            `json:"parent,omitempty"`
	Read    []string          `json:"read,omitempty"`
	Publish []string          `json:"publish,omitempty"`
	Admin   bool              `json:"admin,omitempty"`
}

// HashText returns the hash of a token's secret in the form that a [State] uses.
func HashText(hash [sha256.Size]byte) string { return hex.EncodeToString(hash[:]) }

// Read returns the state of the history in a catalog, without the tokens that have expired by now.
// After an error, the state has the readable parts.
func Read(ctx context.Context, c *catalog.Reader, now time.Time) (State, error) {
	point, err := c.Point(ctx)
	if err != nil {
		return State{}, err
	}
	s := State{Cluster: point.Cluster, Index: point.Index}

	var ancestorsErr, rejectedErr, uploadsErr error
	s.Ancestors, ancestorsErr = c.Ancestors(ctx)
	s.Rejected, rejectedErr = c.RejectedClusters(ctx)
	s.Uploads, uploadsErr = c.UploadedSums(ctx)

	rules, _, rulesErr := c.Sites().Decisions(ctx)
	s.Removals, s.Blocks, s.Policy = rules.Removals, rules.Blocks, rules.Policy
	if rulesErr != nil {
		s.dropDamagedRules()
	}

	// A damaged key must not hide the revocations. The catalog reports its own damage.
	s.Key, _ = ReadKey(ctx, c)

	return s, errors.Join(ancestorsErr, rejectedErr, uploadsErr, rulesErr, s.readTokens(ctx, c, now))
}

// dropDamagedRules deletes the empty values that stand for damaged rows.
func (s *State) dropDamagedRules() {
	s.Removals = slices.DeleteFunc(s.Removals, func(r artifact.Removal) bool { return r.Module.Path == "" })
	s.Blocks = slices.DeleteFunc(s.Blocks, func(b artifact.Block) bool { return b.Module.Path == "" })
}

func (s *State) readTokens(ctx context.Context, c *catalog.Reader, now time.Time) error {
	s.Tokens = map[string]Token{}
	err := c.EachToken(ctx, func(t catalog.Token) {
		if t.Expired(now) {
			return
		}
		hash := HashText(t.Hash)
		s.Tokens[hash] = Token{
			Hash: hash, ID: t.ID(), Kind: t.Kind, Name: t.Name, Owner: t.Owner, Parent: t.Parent,
			Read: t.Read, Publish: t.Publish, Admin: t.Admin,
		}
	})

	revoked, revokedErr := c.Revoked(ctx)
	s.Incomplete, s.Upgraded = !revoked.AreKept, revoked.Upgraded
	s.Revoked = map[string]bool{}
	for _, hash := range revoked.Hashes {
		s.Revoked[HashText(hash)] = true
	}
	return errors.Join(err, revokedErr)
}

// Digest returns a text that changes whenever a field other than Index does.
func (s State) Digest() string {
	s.Index = 0
	return digestOf(s)
}

func digestOf[T State | Sightings](v T) string {
	data, err := json.Marshal(v)
	if err != nil {
		panic(err) // both types can always be encoded
	}
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:8])
}

// DescendsFrom reports whether s was restored or recovered from other, directly or not.
func (s State) DescendsFrom(other State) bool {
	// A catalog that is read from a bucket lists its own cluster too.
	return s.Cluster != other.Cluster && slices.Contains(s.Ancestors, other.Cluster)
}

// IsRelated reports whether two histories have a common past.
func (s State) IsRelated(other State) bool {
	isShared := func(id string) bool { return slices.Contains(other.Ancestors, id) }
	return s.Cluster == other.Cluster || s.DescendsFrom(other) || other.DescendsFrom(s) ||
		slices.ContainsFunc(s.Ancestors, isShared)
}

// hidesRevocationsFrom reports whether s may have revoked tokens of other without a trace, for
// example under an older release, after the two had parted.
func (s State) hidesRevocationsFrom(other State) bool {
	return s.Incomplete || s.IsRelated(other) && s.Upgraded != "" && s.Upgraded != other.Upgraded
}

// rejections returns how often the operator has decided against the given cluster.
func (s State) rejections(cluster string) (n int) {
	for _, id := range s.Rejected {
		if id == cluster {
			n++
		}
	}
	return n
}
