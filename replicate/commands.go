package replicate

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// Tokens reads and commits client tokens. Writes fail with [artifact.ErrUnavailable] if the log
// cannot accept entries at the moment.
type Tokens struct {
	Reader
	proposer *Proposer
}

// AddToken commits a token. The error matches [artifact.ErrPolicy] if the token is malformed, or
// an unexpired one has the same name.
func (ts Tokens) AddToken(ctx context.Context, t catalog.Token) error {
	t.Created = t.Created.UTC().Round(0)
	if err := t.Check(); err != nil {
		return err
	}
	return ts.proposer.commit(ctx, catalog.TokenCommand{Token: t})
}

// RevokeToken removes a token. The error matches [io/fs.ErrNotExist] if there is none with that
// id.
func (ts Tokens) RevokeToken(ctx context.Context, id, by string) error {
	return ts.proposer.commit(ctx, catalog.RevokeCommand{ID: id, At: time.Now().UTC().Round(0), By: by})
}

// Issue commits a personal token or a session. If the catalog refuses it, the error matches
// [artifact.ErrPolicy].
func (ts Tokens) Issue(ctx context.Context, c catalog.IssueCommand) error {
	// During an upgrade, the cluster's feature level may not support claims yet. Issue the token
	// without them, so that people can still sign in.
	if ts.proposer.levels.allowed(c) != nil {
		c.Token.Claims = ""
	}
	return ts.proposer.commit(ctx, c)
}

// RevokeOwned removes an owner's token with the given id, or all of the owner's tokens if id is
// empty.
func (ts Tokens) RevokeOwned(ctx context.Context, owner, id, by string) error {
	c := catalog.RevokeOwnedCommand{Owner: owner, ID: id, At: time.Now().UTC().Round(0), By: by}
	return ts.proposer.commit(ctx, c)
}

// Rotate gives a CI token a new secret.
func (ts Tokens) Rotate(ctx context.Context, c catalog.RotateCommand) error {
	return ts.proposer.commit(ctx, c)
}

// Sweep removes expired tokens. It commits nothing if there are none, or if this node does not lead.
func (ts Tokens) Sweep(ctx context.Context, now time.Time) error {
	if ts.proposer.core.checkWritable() != nil {
		return nil
	}
	if due, err := ts.SweepIsDue(ctx, now); err != nil || !due {
		return err
	}
	return ts.proposer.proposeAsLeader(ctx, catalog.SweepCommand{At: now.Unix()})
}

// TokensUsed records the day on which the tokens were last used.
func (ts Tokens) TokensUsed(ctx context.Context, at time.Time, ids []string) error {
	return ts.proposer.commit(ctx, catalog.NewUsed(at, ids))
}

// Retention removes versions and evicts zips across the whole cluster. See [catalog.Retention] for
// details. Writes fail with [artifact.ErrUnavailable] if the log cannot accept entries at the
// moment.
type Retention struct {
	catalog.Retention
	proposer *Proposer
}

// Remove removes a version, which need not be stored. It returns the zip that was stored, if
// there was one.
func (r Retention) Remove(ctx context.Context, removal artifact.Removal) (artifact.Ref, error) {
	res, err := r.proposer.propose(ctx, catalog.RemovalCommand{Removal: removal})
	return res.Manifest.Zip, err
}

// Undo reverses the removal of a version. The time, operator and reason in the argument are
// recorded for auditing.
func (r Retention) Undo(ctx context.Context, undo artifact.Removal) error {
	return r.proposer.commit(ctx, catalog.RemovalCommand{Removal: undo, Undo: true})
}

// Drop evicts a zip to free disk space. The error matches [artifact.ErrStale] if the zip was used
// or dropped since z was read.
func (r Retention) Drop(ctx context.Context, z artifact.StoredZip) error {
	return r.proposer.commit(ctx, catalog.DropCommand{Module: z.Module, Used: z.Used.UnixMicro()})
}

// Requested records that clients have just requested the zips of the given versions.
func (r Retention) Requested(ctx context.Context, modules []module.Version) error {
	for some := range slices.Chunk(modules, catalog.MaxRequested) {
		if err := r.proposer.commit(ctx, catalog.RequestedCommand{Modules: some}); err != nil {
			return err
		}
	}
	return nil
}

// Reclaim prepares for storing an evicted zip again, by canceling its pending deletion. It returns
// a value that identifies the last eviction, which later acks must carry in [artifact.Ack.Drop]. If
// the version has been removed, the error matches [artifact.ErrPolicy].
func (r Retention) Reclaim(ctx context.Context, m module.Version) (drop int64, err error) {
	if err := r.CheckRemoved(ctx, m); err != nil {
		return 0, err
	}

	drop, erase, err := r.LastDrop(ctx, m)
	if err == nil && erase {
		err = r.proposer.commit(ctx, catalog.ReclaimCommand{Module: m})
	}
	return drop, err
}

// Policies reads and commits the versions of the cluster's policy.
type Policies struct {
	catalog.Policies
	proposer *Proposer
}

// Apply commits the next version of the policy. The error matches [artifact.ErrStale] if another
// version was committed first.
func (p Policies) Apply(ctx context.Context, c catalog.PolicyCommand) error {
	return p.proposer.commit(ctx, c)
}

// Ask commits a request for a waiver. It has no effect if the same requester already has an open
// request for that version.
func (p Policies) Ask(ctx context.Context, w catalog.Waiver) error {
	return p.proposer.commit(ctx, catalog.AskCommand{Waiver: w})
}

// Decide commits the decision on a waiver request. An approval fails with [artifact.ErrStale] if
// another policy version was committed first.
func (p Policies) Decide(ctx context.Context, c catalog.DecideCommand) error {
	return p.proposer.commit(ctx, c)
}

// Blocks commits malware blocks, and decisions about public versions of modules that are now
// configured as private. Writes fail with [artifact.ErrUnavailable] if there is no quorum or the
// feature level is below 8.
type Blocks struct {
	catalog.Blocks
	proposer *Proposer
}

// Supported reports whether the cluster's feature level is high enough for blocking versions.
func (b Blocks) Supported() bool { return b.proposer.levels.allowed(catalog.BlockCommand{}) == nil }

// Block marks a version as blocked. If it is already blocked, the existing block is kept.
func (b Blocks) Block(ctx context.Context, block artifact.Block) error {
	return b.proposer.commit(ctx, catalog.BlockCommand{Block: block})
}

// Lift unblocks a version. The time and reason in the argument are recorded for auditing.
func (b Blocks) Lift(ctx context.Context, lift artifact.Block) error {
	return b.proposer.commit(ctx, catalog.BlockCommand{Block: lift, Lift: true})
}

// Decide commits the decision to keep or reject the versions that a module had published publicly
// before it was configured as private.
func (b Blocks) Decide(ctx context.Context, c catalog.OwnershipCommand) error {
	return b.proposer.commit(ctx, c)
}

// Own reads and updates the cluster's own transparency log, which serves as a checksum database.
// See [catalog.Own] for details. Writes fail with [artifact.ErrUnavailable] if the Raft log cannot
// accept entries at the moment.
type Own struct {
	catalog.Own
	proposer *Proposer
}

// Append appends the record of a public version. The tree head that the record's proof refers to
// must already be committed.
func (o Own) Append(ctx context.Context, m artifact.Manifest) error {
	return o.proposer.commit(ctx, catalog.AppendRecordCommand{Manifest: m})
}

// CatchUp appends the next batch of already published versions to the cluster's own checksum
// database.
func (o Own) CatchUp(ctx context.Context) error {
	c, err := o.NextCatchUp(ctx)
	if err != nil {
		return err
	}
	return o.proposer.commit(ctx, c)
}

// CommitHead commits a signed tree head. The error matches [artifact.ErrStale] if its database name
// was retired or got a newer head meanwhile.
func (o Own) CommitHead(ctx context.Context, h artifact.OwnHead) error {
	return o.proposer.commit(ctx, catalog.OwnHeadCommand{OwnHead: h})
}

// CanBind reports whether the feature level of the cluster allows Bind.
func (o Own) CanBind() bool { return o.proposer.levels.allowed(catalog.OwnBindCommand{}) == nil }

// Bind ties the named checksum database to a storage bucket. From then on, a tree head is accepted
// only if it has been written to the bucket. The bucket stores the log as numbered segments, and
// the last argument is the number of the newest one.
func (o Own) Bind(ctx context.Context, name, bucket string, segment int64) error {
	return o.proposer.commit(ctx, catalog.OwnBindCommand{Name: name, Bucket: bucket, Segment: segment})
}

// Release detaches the named checksum database from its bucket, undoing [Own.Bind]. The caller must
// already have written a final log segment to the bucket, and passes its number.
func (o Own) Release(ctx context.Context, name, bucket string, segment int64) error {
	return o.proposer.commit(ctx, catalog.OwnReleaseCommand{Name: name, Bucket: bucket, Segment: segment})
}

// Adopt appends records that were read from a bucket. It fails with [artifact.ErrStale] unless they
// directly follow the last record in the log.
func (o Own) Adopt(ctx context.Context, records []artifact.Logged) error {
	return o.proposer.commit(ctx, catalog.AdoptCommand{Records: records})
}

// Retire permanently ends the use of a database name. The error matches [io/fs.ErrNotExist] if the
// log has no such name.
func (o Own) Retire(ctx context.Context, name, by string) error {
	return o.proposer.commit(ctx, catalog.RetireCommand{Name: name, By: by})
}

// Sites reads and commits the cluster's signing key, and the rules that it has adopted from another
// cluster. Writes fail with [artifact.ErrUnavailable] if there is no quorum or the feature level is
// below 11, and with [artifact.ErrStale] if the key or the rules were changed concurrently.
type Sites struct {
	catalog.Sites
	proposer *Proposer
}

// SetKey commits the initial signing key or a replacement for it.
func (s Sites) SetKey(ctx context.Context, c catalog.SigningKeyCommand) error {
	return s.proposer.commit(ctx, c)
}

// AdoptRules commits the signed rules of another cluster.
func (s Sites) AdoptRules(ctx context.Context, c catalog.AdoptRulesCommand) error {
	return s.proposer.commit(ctx, c)
}
