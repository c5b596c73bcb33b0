// Package sumdbtest provides fakes for testing a checksum database client: an in-memory database
// that can fork or misbehave, a source that replays recorded responses, and an in-memory catalog.
// [Client] tests a server with the code that the go command uses.
package sumdbtest

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

// Database is an in-memory checksum database. It implements sumdb.Source and http.Handler, and is
// safe for concurrent use.
type Database struct {
	name        string
	signer      note.Signer
	key         string
	wrongSigner note.Signer // an untrusted key with the same name, used for Lies.WrongKey

	mu       sync.Mutex // guards the fields below
	records  [][]byte
	hashes   hashes                   // the Merkle tree's hashes, in tlog's storage order
	ids      map[module.Version]int64 // the id of each version's record
	lies     Lies
	others   []note.Signer // further keys that sign each head
	counts   map[string]int
	release  chan struct{} // closed to unblock requests; nil unless Hang is in effect
	delegate *Database     // if not nil, all requests are forwarded to it; see AnswerAs
}

type hashes []tlog.Hash

func (h hashes) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	out := make([]tlog.Hash, len(indexes))
	for i, x := range indexes {
		if x < 0 || x >= int64(len(h)) {
			return nil, fmt.Errorf("stored hash %d of %d", x, len(h))
		}
		out[i] = h[x]
	}
	return out, nil
}

// New returns an empty database with the given name and a new key.
func New(name string) *Database {
	signer, key := newSigner(name)
	wrongSigner, _ := newSigner(name)
	return &Database{
		name:        name,
		signer:      signer,
		key:         key,
		wrongSigner: wrongSigner,
		ids:         make(map[module.Version]int64),
		counts:      make(map[string]int),
	}
}

func newSigner(name string) (note.Signer, string) { return signerFrom(rand.Reader, name) }

func signerFrom(random io.Reader, name string) (note.Signer, string) {
	skey, vkey, err := note.GenerateKey(random, name)
	if err != nil {
		panic(err)
	}
	s, err := note.NewSigner(skey)
	if err != nil {
		panic(err)
	}
	return s, vkey
}

// Name returns the database's name.
func (d *Database) Name() string { return d.name }

// Key returns the verifier key.
func (d *Database) Key() string { return d.key }

// AddKey has one more key with the database's name sign each head, and returns its verifier key.
func (d *Database) AddKey() string {
	signer, key := newSigner(d.name)

	d.mu.Lock()
	defer d.mu.Unlock()
	d.others = append(d.others, signer)
	return key
}

// LargeSignature returns a signature line for [Lies.Junk], with random bytes in the size of a
// timestamped ML-DSA-44 signature.
func LargeSignature(name string, keyID uint32) string {
	sig := make([]byte, 4+8+2420)
	rand.Read(sig)
	binary.BigEndian.PutUint32(sig, keyID)
	return fmt.Sprintf("— %s %s\n", name, base64.StdEncoding.EncodeToString(sig))
}

// Size returns the number of records.
func (d *Database) Size() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return int64(len(d.records))
}

// Sum returns a go.sum hash that is well-formed and different for different seeds.
func Sum(seed string) string {
	h := sha256.Sum256([]byte(seed))
	return "h1:" + base64.StdEncoding.EncodeToString(h[:])
}

// Text returns a record's text: the go.sum lines for the zip and for go.mod.
func Text(m module.Version, zipSum, modSum string) string {
	return fmt.Sprintf("%s %s %s\n%s %s/go.mod %s\n", m.Path, m.Version, zipSum, m.Path, m.Version, modSum)
}

// Add appends a record for m and returns its id. If m already has a record, Add returns that id.
func (d *Database) Add(m module.Version, zipSum, modSum string) int64 {
	return d.AddText(m, Text(m, zipSum, modSum))
}

// AddText adds arbitrary text as the record for m, such as the go.sum lines of a different module.
func (d *Database) AddText(m module.Version, text string) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if id, ok := d.ids[m]; ok {
		return id
	}
	d.ids[m] = int64(len(d.records))
	return d.append([]byte(text))
}

// Grow appends n filler records.
func (d *Database) Grow(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for range n {
		m := module.Version{Path: fmt.Sprintf("filler.example/m%d", len(d.records)), Version: "v1.0.0"}
		d.append(fmt.Appendf(nil, "%s %s %s\n", m.Path, m.Version, fillerSum))
	}
}

var fillerSum = Sum("filler")

// append adds a record with the given text, and returns its id. The caller holds mu.
func (d *Database) append(text []byte) int64 {
	id := int64(len(d.records))
	more, err := tlog.StoredHashes(id, text, d.hashes)
	if err != nil {
		panic(err)
	}

	d.records = append(d.records, text)
	d.hashes = append(d.hashes, more...)
	return id
}

// Head returns the signed tree head of the first n records.
func (d *Database) Head(n int64) []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.head(n)
}

// head signs the tree of the first n records. The caller holds mu.
func (d *Database) head(n int64) []byte {
	root, err := tlog.TreeHash(n, d.hashes)
	if err != nil {
		panic(err)
	}

	signer := d.signer
	if d.lies.WrongKey {
		signer = d.wrongSigner
	}

	text := string(tlog.FormatTree(tlog.Tree{N: n, Hash: root})) + d.lies.HeadLines
	msg, err := note.Sign(&note.Note{Text: text}, append([]note.Signer{signer}, d.others...)...)
	if err != nil {
		panic(err)
	}
	return append(msg, d.lies.Junk...)
}

// Root returns the root hash of the first n records.
func (d *Database) Root(n int64) tlog.Hash {
	d.mu.Lock()
	defer d.mu.Unlock()
	root, err := tlog.TreeHash(n, d.hashes)
	if err != nil {
		panic(err)
	}
	return root
}

// Prove returns the inclusion proof for record id in the tree of size n.
func (d *Database) Prove(n, id int64) tlog.RecordProof {
	d.mu.Lock()
	defer d.mu.Unlock()
	p, err := tlog.ProveRecord(n, id, d.hashes)
	if err != nil {
		panic(err)
	}
	return p
}

// ProveTree returns the consistency proof from old to n records.
func (d *Database) ProveTree(n, old int64) tlog.TreeProof {
	d.mu.Lock()
	defer d.mu.Unlock()
	p, err := tlog.ProveTree(n, old, d.hashes)
	if err != nil {
		panic(err)
	}
	return p
}

// Fork returns a copy of d with the same key, truncated to the given number of records. Adding
// different records to it creates a fork.
func (d *Database) Fork(keep int64) *Database {
	d.mu.Lock()
	defer d.mu.Unlock()
	f := &Database{
		name:        d.name,
		signer:      d.signer,
		key:         d.key,
		wrongSigner: d.wrongSigner,
		records:     slices.Clone(d.records[:keep]),
		hashes:      slices.Clone(d.hashes[:tlog.StoredHashCount(keep)]),
		ids:         maps.Clone(d.ids),
		counts:      make(map[string]int),
	}
	maps.DeleteFunc(f.ids, func(_ module.Version, id int64) bool { return id >= keep })
	return f
}
