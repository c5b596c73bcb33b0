package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/checkpoint"
)

// A mirror can sign its own log and serve it as a checksum database (package own). Each signing key
// gives the log a database name, such as sum.example.com, and several can be active at once. A
// [Proof] may therefore carry evidence from both a public database and the mirror's own.
//
// The proof includes the mirror's verifier keys, but a dishonest mirror could make those up. A key
// is called pinned if the user supplied it instead. The output says PROVEN for a pinned key, and
// only SIGNED otherwise.

// signedProof shows that a version is in the mirror's own checksum database.
type signedProof struct {
	Record proofRecord  `json:"record,omitzero"`
	Heads  []signedHead `json:"heads"` // one per key that has signed the record, active keys first
}

type signedHead struct {
	Key        string      `json:"key"` // the verifier key that the mirror claims to use; not trusted
	TreeHead   string      `json:"treeHead"`
	Checkpoint string      `json:"checkpoint"`
	Witnesses  []string    `json:"witnesses,omitempty"`
	Path       []tlog.Hash `json:"path"`
}

func (h signedHead) name() string {
	name, _, _ := strings.Cut(h.Key, "+")
	return name
}

// signedLog is the cluster's own log. Names lists the database names under which it is signed,
// oldest first.
type signedLog interface {
	Names(ctx context.Context) ([]artifact.OwnName, error)
	Find(ctx context.Context, m module.Version) (artifact.Logged, error)
	FindReplacement(ctx context.Context, m module.Version) (artifact.Logged, error)
	Hashes(ctx context.Context) tlog.HashReader
}

// FullProofOf is like [ProofOf], but adds evidence from the mirror's own checksum database, if it
// has one. A version that was looked up but never stored has no public proof in the catalog, so
// only that evidence is returned for it.
func FullProofOf(ctx context.Context, c proofCatalog, ownLog signedLog, m module.Version) (Proof, error) {
	p, proofErr := ProofOf(ctx, c, m)
	if proofErr != nil && !errors.Is(proofErr, fs.ErrNotExist) {
		return Proof{}, proofErr
	}

	own, entry, err := signedProofOf(ctx, ownLog, m)
	if err != nil {
		return Proof{}, artifact.NotAbsent(err)
	}

	if proofErr != nil {
		if own == nil || len(own.Heads) == 0 || entry.IsPrivate() {
			return Proof{}, proofErr
		}
		p = Proof{
			Module:  m.Path,
			Version: m.Version,
			ModSum:  entry.ModSum,
			ZipSum:  entry.ZipSum,
			Own:     own,
		}
		p = p.withOwnHead(own.Heads[0])
	}
	p.Own = own
	return p, nil
}

// signedProofOf builds an inclusion proof for m in each of the mirror's own checksum databases that
// covers it. It also returns the log entry for m. The proof is nil if the log has never been
// signed.
func signedProofOf(ctx context.Context, ownLog signedLog,
	m module.Version) (own *signedProof, entry artifact.Logged, err error) {
	names, err := ownLog.Names(ctx)
	if err != nil || len(names) == 0 {
		return nil, entry, err
	}

	own = &signedProof{Heads: []signedHead{}}
	entry, err = recordToProve(ctx, ownLog, names, m)
	if errors.Is(err, fs.ErrNotExist) {
		return own, entry, nil
	}
	if err != nil {
		return nil, entry, err
	}

	for _, active := range []bool{true, false} {
		for _, n := range slices.Backward(names) {
			if n.IsActive() != active || n.Tree.N <= entry.ID {
				continue
			}

			path, err := tlog.ProveRecord(n.Tree.N, entry.ID, ownLog.Hashes(ctx))
			if err != nil {
				return nil, entry, err
			}
			own.Record = proofRecord{entry.ID, string(entry.Text())}
			own.Heads = append(own.Heads, signedHead{
				Key:        n.Key,
				TreeHead:   string(n.Note),
				Checkpoint: string(n.Checkpoint),
				Witnesses:  n.Witnesses,
				Path:       path,
			})
		}
	}
	return own, entry, nil
}

// recordToProve returns the record of m for a proof. A proof has one record for all names, and the
// user may pin any of them. So it has a legacy record while some name has signed only that one.
func recordToProve(ctx context.Context, ownLog signedLog, names []artifact.OwnName,
	m module.Version) (artifact.Logged, error) {
	first, err := ownLog.Find(ctx, m)
	if err != nil || !first.IsLegacy() {
		return first, err
	}

	replacement, err := ownLog.FindReplacement(ctx, m)
	coversOnlyFirst := func(n artifact.OwnName) bool { return first.ID < n.Tree.N && n.Tree.N <= replacement.ID }
	if errors.Is(err, fs.ErrNotExist) || slices.ContainsFunc(names, coversOnlyFirst) {
		return first, nil
	}
	return replacement, err
}

// withOwnHead returns a copy of p whose record, tree head and inclusion proof are taken from the
// mirror's own checksum database, using the head h.
func (p Proof) withOwnHead(h signedHead) Proof {
	p.Database = h.name()
	p.Record = p.Own.Record
	p.TreeHead = h.TreeHead
	p.Path = h.Path
	p.Log = nil
	return p
}

// Verdict is a [Proof] that has been verified. It has the same JSON encoding as the Proof.
type Verdict struct {
	Proof

	public note.Verifier // key of the public database that vouches for the version, or nil
	head   *signedHead   // the head of the mirror's own database, or nil
	// pinned is the caller's trusted key that verified head. It is nil if head was verified only
	// with the key that the mirror supplied.
	pinned note.Verifier
}

// Verify checks that all the evidence in p is valid and is for the version m. If strict is true,
// the version must be signed with one of the given keys. Otherwise, inclusion in the mirror's own
// log is enough.
func (p Proof) Verify(m module.Version, keys []note.Verifier, strict bool) (v Verdict, err error) {
	v.Proof = p

	// Check every head of the mirror's own database. The verdict shows the first head that one of
	// the caller's keys verifies (a pinned key), or else the first head.
	onlyOwn := false // whether the top-level proof also comes from the mirror's own database
	if p.Own != nil {
		for _, h := range p.Own.Heads {
			pinned, err := p.checkSigned(m, h, keys)
			if err != nil {
				return Verdict{}, fmt.Errorf("private checksum database: %w", err)
			}
			if v.head == nil || v.pinned == nil && pinned != nil {
				v.head, v.pinned = &h, pinned
			}
			onlyOwn = onlyOwn || h.name() == p.Database
		}
	}

	if v.pinned != nil {
		// A client that uses the mirror's own database has only that key in GOSUMDB. Add the go
		// command's built-in key, so that the public proof can be checked too.
		keys = append(slices.Clone(keys), defaultVerifier())
	}

	isKnown := slices.ContainsFunc(keys, func(k note.Verifier) bool { return k.Name() == p.Database })
	ownIsEnough := v.pinned != nil || !strict
	switch {
	case ownIsEnough && p.IsOwn():
		err = p.CheckOwn(m)
	case ownIsEnough && onlyOwn, v.pinned != nil && !isKnown:
		// The top-level proof has not been verified, so replace it with the verified proof from the
		// mirror's own database.
		v.Proof = p.withOwnHead(*v.head)
	case v.head != nil && (p.IsOwn() || onlyOwn):
		err = fmt.Errorf("the proof is by the private checksum database %.200q, whose key is not pinned (--sumdb)",
			v.head.name())
	default:
		v.public, err = p.Check(m, keys)
	}
	return v, err
}

// defaultVerifier returns the go command's built-in key for sum.golang.org.
func defaultVerifier() note.Verifier {
	key, err := note.NewVerifier(knownKeys["sum.golang.org"])
	if err != nil {
		panic(err)
	}
	return key
}

// checkSigned verifies h using the key that the mirror supplied in h.Key. If the caller has a key
// with the same name, that key must verify h too, and is returned.
func (p Proof) checkSigned(m module.Version, h signedHead, keys []note.Verifier) (pinned note.Verifier, err error) {
	key, err := note.NewVerifier(h.Key)
	if err != nil {
		return nil, fmt.Errorf("key %.300q: %w", h.Key, err)
	}
	if _, err := p.withOwnHead(h).Check(m, []note.Verifier{key}); err != nil {
		return nil, err
	}

	tree, treeErr := artifact.OpenTreeHead(key, []byte(h.TreeHead))
	checkpointTree, err := checkpoint.Open(key, []byte(h.Checkpoint))
	if err := errors.Join(treeErr, err); err != nil {
		return nil, err
	}

	switch {
	case checkpointTree != tree:
		return nil, errors.New("the checkpoint and the tree head differ")
	case len(h.Witnesses) > checkpoint.MaxWitnesses || !checkpoint.IsMajority(h.cosigners(), h.Witnesses):
		return nil, errors.New("most witnesses have not cosigned the checkpoint")
	case slices.ContainsFunc(keys, func(k note.Verifier) bool { return k.Name() == key.Name() }):
		return p.withOwnHead(h).Check(m, keys)
	}
	return nil, nil
}

func (h signedHead) cosigners() []string {
	return checkpoint.Cosigners([]byte(h.Checkpoint), h.Witnesses)
}
