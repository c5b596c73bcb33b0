package sumdb

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// Proof shows that a module version has the hashes that the mirror serves. It contains the record,
// a signed tree head and the Merkle path from the record to that head, so checking it needs only
// the database's key.
//
// The record of a private module is in the cluster's own log, and comes with a root hash instead of
// a signed head. Such a proof shows that these are the first hashes that the cluster committed for
// the version. If the mirror runs its own checksum database, the Own field contains the signed
// heads of that log.
type Proof struct {
	Module   string      `json:"module"`
	Version  string      `json:"version"`
	ModSum   string      `json:"modSum"`
	ZipSum   string      `json:"zipSum"`
	Mod      *proofRef   `json:"mod,omitempty"` // the stored go.mod, as reported by the mirror; nil if none
	Zip      *proofRef   `json:"zip,omitempty"`
	Database string      `json:"database"`
	Record   proofRecord `json:"record"`
	// TreeHead is the signed tree head. It is empty for a record in the cluster's own log, which
	// uses Log instead.
	TreeHead string      `json:"treeHead"`
	Path     []tlog.Hash `json:"path"` // inclusion proof, from the record's leaf up
	Log      *proofLog   `json:"log,omitempty"`

	// Own is the evidence from the mirror's own checksum database, if it has one. Only
	// [Proof.Verify] checks it.
	Own *signedProof `json:"ownSumDB,omitempty"`
}

// proofLog is the root hash of the cluster's own log at a given size.
type proofLog struct {
	Size int64     `json:"size"`
	Root tlog.Hash `json:"root"`
}

// proofRef identifies an artifact's content by its digest and size.
type proofRef struct {
	SHA256 string `json:"sha256"`
	Size   int64  `json:"size"`
}

type proofRecord struct {
	ID   int64  `json:"id"`
	Text string `json:"text"`
}

// proofCatalog provides the parts of a proof. It is implemented by the catalog of a running or
// stopped node.
type proofCatalog interface {
	Manifest(ctx context.Context, m module.Version) (artifact.Manifest, error)
	TreeHead(ctx context.Context, db string, below int64) ([]byte, error)
	LogRoot(ctx context.Context, size int64) (tlog.Hash, error)
}

// ProofOf returns the proof for a module version in the catalog c.
func ProofOf(ctx context.Context, c proofCatalog, m module.Version) (Proof, error) {
	man, err := c.Manifest(ctx, m)
	if errors.Is(err, fs.ErrNotExist) {
		return Proof{}, fmt.Errorf("%s is not stored: %w", m, fs.ErrNotExist)
	}
	if err != nil {
		return Proof{}, err
	}
	if man.Record.TreeSize == math.MaxInt64 {
		return Proof{}, fmt.Errorf("manifest of %s: tree size out of range", m)
	}

	if man.Record.IsOwn() {
		root, err := c.LogRoot(ctx, man.Record.TreeSize)
		if err != nil {
			return Proof{}, fmt.Errorf("root of %s: %v: %w", man.Record.Database, err, artifact.ErrDamaged)
		}
		p := newProof(man, nil)
		p.Log = &proofLog{man.Record.TreeSize, root}
		return p, nil
	}

	head, err := c.TreeHead(ctx, man.Record.Database, man.Record.TreeSize+1)
	if err != nil {
		return Proof{}, fmt.Errorf("tree head of %s at %d: %v: %w",
			man.Record.Database, man.Record.TreeSize, err, artifact.ErrDamaged)
	}
	return newProof(man, head), nil
}

func newProof(m artifact.Manifest, treeHead []byte) Proof {
	p := Proof{
		Module: m.Module.Path, Version: m.Module.Version, ModSum: m.ModSum, ZipSum: m.ZipSum,
		Database: m.Record.Database, Record: proofRecord{m.Record.ID, string(m.Record.Text)},
		TreeHead: string(withoutOtherKeys(m.Record.Database, treeHead)), Path: m.Record.Proof,
	}

	ref := func(r artifact.Ref) *proofRef {
		if r.IsZero() {
			return nil
		}
		return &proofRef{r.Digest.String(), r.Size}
	}
	p.Mod, p.Zip = ref(m.Mod), ref(m.Zip)
	return p
}

// ParseProof parses a proof's JSON. It refuses unknown fields and trailing data.
func ParseProof(data []byte) (Proof, error) {
	var p Proof
	dec := json.NewDecoder(strings.NewReader(string(data)))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&p); err != nil {
		return Proof{}, fmt.Errorf("proof: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return Proof{}, errors.New("proof: trailing data")
	}
	return p, nil
}

// IsOwn reports whether p's record is in a cluster's own log of private versions.
func (p Proof) IsOwn() bool { return artifact.Record{Database: p.Database}.IsOwn() }

// CheckOwn verifies that p is for exactly m, and that its record is included under p.Log, the root
// of the cluster's own log.
func (p Proof) CheckOwn(m module.Version) error {
	if err := p.checkModule(m); err != nil {
		return err
	}

	hasOnlyRoot := p.Log != nil && p.TreeHead == ""
	if !p.IsOwn() || !hasOnlyRoot || strings.ContainsFunc(p.Database, unicode.IsControl) {
		return fmt.Errorf("the proof is by %.200q, which is not the log of a cluster", p.Database)
	}
	return p.checkRecord(m, tlog.Tree{N: p.Log.Size, Hash: p.Log.Root})
}

func (p Proof) checkModule(m module.Version) error {
	if p.Module != m.Path || p.Version != m.Version {
		return fmt.Errorf("the proof is about %.300q@%.100q, not %s", p.Module, p.Version, m)
	}
	return nil
}

// Check verifies that p is a valid proof for exactly m, trusting only the given keys. It returns
// the key that signed the head.
func (p Proof) Check(m module.Version, keys []note.Verifier) (note.Verifier, error) {
	if err := p.checkModule(m); err != nil {
		return nil, err
	}

	i := slices.IndexFunc(keys, func(k note.Verifier) bool { return k.Name() == p.Database })
	if i < 0 {
		return nil, fmt.Errorf("the proof is by the database %.200q, whose key is not pinned (--sumdb)", p.Database)
	}

	tree, err := artifact.OpenTreeHead(keys[i], []byte(p.TreeHead))
	if err != nil {
		return nil, err
	}
	if err := p.checkRecord(m, tree); err != nil {
		return nil, err
	}
	return keys[i], p.checkNoOtherSignatures(keys[i])
}

// checkRecord verifies that the record is in tree, and that its hashes for m are p.ZipSum and
// p.ModSum.
func (p Proof) checkRecord(m module.Version, tree tlog.Tree) error {
	r := artifact.Record{
		Database: p.Database,
		ID:       p.Record.ID,
		Text:     []byte(p.Record.Text),
		TreeSize: tree.N,
		Proof:    p.Path,
	}
	if err := r.Check(tree.Hash); err != nil {
		return err
	}

	zip, mod, err := SumsOf(r, m)
	if err != nil {
		return err
	}
	if zip != p.ZipSum || mod != p.ModSum {
		return fmt.Errorf("the mirror's hashes are %.100q and %.100q, the record's %s and %s",
			p.ZipSum, p.ModSum, zip, mod)
	}
	return errors.Join(p.Mod.check(), p.Zip.check())
}

// checkNoOtherSignatures checks that the tree head has no signatures other than the given key's.
// Anyone can append a signature to a note, and a proof that is shown to the user as PROVEN must not
// include anything unverified.
func (p Proof) checkNoOtherSignatures(key note.Verifier) error {
	n, err := note.Open([]byte(p.TreeHead), note.VerifierList(key))
	if err != nil {
		return err
	}
	if len(n.UnverifiedSigs) > 0 {
		return fmt.Errorf("the tree head is signed by keys other than %s", key.Name())
	}
	return nil
}

// check validates the syntax of r. The digest itself cannot be verified, because the proof does not
// cover it.
func (r *proofRef) check() error {
	if r == nil {
		return nil
	}
	if _, err := artifact.ParseDigest(r.SHA256); err != nil || r.Size < 0 {
		return fmt.Errorf("the mirror reports an invalid size or SHA-256: %d bytes, %.100q", r.Size, r.SHA256)
	}
	return nil
}
