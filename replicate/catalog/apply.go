package catalog

import (
	"fmt"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
)

// This file applies committed Raft entries by dispatching each command to its handler. For example,
// publish.go handles module versions, and heads.go handles tree heads and forks.
//
// The handlers and their helpers report failure in three ways:
//
//   - The error result, err, means that this node cannot apply the entry, for example because its
//     catalog is corrupt or the entry needs a newer release. Other nodes may succeed, so the entry
//     must not be skipped. The whole transaction is rolled back and the Result is ignored.
//   - Result.Err means that the command was refused, for example because a proof is invalid. Every
//     node reaches the same verdict, so the entry counts as applied and the proposer receives the
//     error. Anything the handler wrote, such as evidence of a conflict, is kept.
//   - A result named bad is a refusal from a helper that does not return a Result. A helper that
//     can fail in both ways returns (bad, err), and the handler passes these on as
//     (Result{Err: bad}, err).
//
// Checks that do not read the catalog, such as checkManifest, can only refuse. They return a single
// error, which the handler stores in Result.Err.

// Apply applies entries in one transaction, together with the resulting index, term and
// configuration. It sets out[i] to a []Result with one element per command, unless entry i was
// applied before. If an entry cannot be parsed, Apply applies nothing and returns an error.
func (c *DB) Apply(logs []*raft.Log, out []any) error {
	err := c.Update(func(s Tx) error { return s.ApplyLogs(logs, out) })
	if err == nil {
		c.countChanges(out)
	}
	return err
}

// ApplyLogs is [DB.Apply] within a transaction. It returns ErrNoChange if no entry is new.
func (s Tx) ApplyLogs(logs []*raft.Log, out []any) error {
	index, term := s.Applied()
	before := index
	for i, l := range logs {
		if l.Index <= index {
			continue
		}

		index, term = l.Index, l.Term
		switch l.Type {
		case raft.LogConfiguration:
			if err := s.setMembers(l.Index, l.Data); err != nil {
				return err
			}
		case raft.LogCommand:
			cmds, err := ParseEntry(l.Data)
			if err != nil {
				return fmt.Errorf("log entry %d: %w", l.Index, err)
			}

			results := make([]Result, len(cmds))
			for j, c := range cmds {
				if results[j], err = s.apply(c); err != nil {
					return fmt.Errorf("log entry %d: %w", l.Index, err)
				}
			}
			out[i] = results
		}
	}

	if index == before {
		return ErrNoChange
	}
	if err := s.setApplied(index, term); err != nil {
		return err
	}
	fault.Point(fault.ApplyWritten)
	return nil
}

// apply applies one command, deterministically. An error means that this node's catalog could not
// be read or written. A refusal is in the Result.
func (s Tx) apply(c Command) (Result, error) {
	switch c := c.(type) {
	case PublishCommand:
		return s.applyPublish(c.Publication, 0)
	case LoggedCommand:
		return s.ownDB().applyLogged(c.Publication)
	case ListingCommand:
		return s.applyListing(c.Listing)
	case TrustCommand:
		return s.checksums().applyTrust(c.Key)
	case HeadCommand:
		return s.checksums().applyHead(c)
	case ForkCommand:
		return s.checksums().applyFork(c.Fork)
	case AckForkCommand:
		return s.checksums().applyAckFork(c.Database)
	case ClusterCommand:
		return s.applyCluster(c.ID)
	case RegisterCommand:
		return s.applyRegister(c.Peer)
	case ForgetCommand:
		return s.applyForget(c.ID)
	case HoldCommand:
		return s.applyHold(c)
	case AuditCommand:
		return s.applyAudit(c.Audit)
	case LevelCommand:
		return s.applyLevel(c)
	case ClockCommand:
		return s.applyClock(c)
	case RebalanceCommand:
		return s.applyRebalance(c.To)
	case TokenCommand:
		return tokens{s}.applyToken(c.Token)
	case RevokeCommand:
		return tokens{s}.applyRevoke(c)
	case UsedCommand:
		return tokens{s}.applyUsed(c)
	case IssueCommand, RevokeOwnedCommand, RotateCommand, SweepCommand:
		return owned{s}.apply(c)
	case AppendRecordCommand, CatchUpCommand, OwnHeadCommand, RetireCommand,
		OwnBindCommand, OwnReleaseCommand, AdoptCommand:
		return s.ownDB().apply(c)
	case AskCommand:
		return waivers{s}.ask(c)
	case DecideCommand:
		return waivers{s}.decide(c)
	case BucketCommand:
		return s.applyBucket(c)
	case SigningKeyCommand:
		return sites{s}.applyKey(c)
	case AdoptRulesCommand:
		return sites{s}.applyRules(c)
	case BlockCommand:
		return blocks{s}.apply(c)
	case OwnershipCommand:
		return blocks{s}.applyOwnership(c)
	}
	return s.retention().apply(c)
}

// Result is the outcome of one command, for the proposer. Every node computes the same one.
type Result struct {
	Err      error             // nil, or why the command was refused
	Manifest artifact.Manifest // the manifest after a publication, or before a removal
	Listed   string            // the module path whose listing changed, if any
	// Forked is true if the command revealed a fork of a checksum database. The evidence has been
	// stored, either now or by an earlier command.
	Forked    bool
	Peers     bool // the node table changed
	Tokens    bool // a CI token was added, or a token lost rights
	Retention bool // a zip was dropped, or removals, policy, blocks or ownership changed
	// Names is true if the state of one of the cluster's own checksum databases changed (see
	// [Own.Names]).
	Names bool
	// Index is the Raft index at which the command was committed, or 0 if nothing had to be
	// committed.
	Index uint64
}

func refused(format string, args ...any) Result {
	return Result{Err: fmt.Errorf(format+": %w", append(args, artifact.ErrRefused)...)}
}

func stale(format string, args ...any) Result {
	return Result{Err: fmt.Errorf(format+": %w", append(args, artifact.ErrStale)...)}
}

func denied(format string, args ...any) Result {
	return Result{Err: fmt.Errorf(format+": %w", append(args, artifact.ErrPolicy)...)}
}

func frozen(db string) Result {
	return Result{Err: fmt.Errorf("checksum database %s signed two histories and is frozen until the fork is acknowledged: %w",
		db, artifact.ErrUnavailable)}
}

// maxCluster is the maximum length of a cluster ID.
const maxCluster = 256

func (s Tx) applyCluster(id string) (Result, error) {
	have := s.Cluster()
	renames := have != "" && have != id
	if renames || id == "" || len(id) > maxCluster {
		return refused("cluster %q cannot become %q", have, id), nil
	}
	return Result{}, s.bucket(bucketConfig).Put(keyCluster, []byte(id))
}
