// Package replicatetest generates valid test input for a catalog: an in-memory checksum database
// that signs trees and proves records, and publications of fake modules. It does not import the
// catalog.
//
// Its subpackage faultproxy injects network faults between processes, and wannet simulates
// datacenters.
package replicatetest

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"slices"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// Database is an in-memory checksum database with its own signing key. It is not safe for
// concurrent use.
type Database struct {
	Name string
	Key  string // the verifier key

	tb     testing.TB
	signer note.Signer
	hashes []tlog.Hash
	texts  [][]byte
}

// NewDatabase returns an empty database with a fresh key.
func NewDatabase(tb testing.TB, name string) *Database {
	tb.Helper()
	skey, vkey, err := note.GenerateKey(rand.Reader, name)
	if err != nil {
		tb.Fatal(err)
	}
	signer, err := note.NewSigner(skey)
	if err != nil {
		tb.Fatal(err)
	}
	return &Database{Name: name, Key: vkey, tb: tb, signer: signer}
}

// Fork returns an independent copy with the same key and records, for building a diverging history.
func (d *Database) Fork() *Database {
	out := *d
	out.hashes, out.texts = slices.Clone(d.hashes), slices.Clone(d.texts)
	return &out
}

// Size returns the number of records.
func (d *Database) Size() int64 { return int64(len(d.texts)) }

// Add appends a record and returns its id.
func (d *Database) Add(text string) int64 {
	d.tb.Helper()
	id := d.Size()
	hs, err := tlog.StoredHashes(id, []byte(text), d)
	if err != nil {
		d.tb.Fatal(err)
	}

	d.hashes = append(d.hashes, hs...)
	d.texts = append(d.texts, []byte(text))
	return id
}

// ReadHashes implements tlog.HashReader.
func (d *Database) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	out := make([]tlog.Hash, len(indexes))
	for i, x := range indexes {
		if x >= int64(len(d.hashes)) {
			return nil, fmt.Errorf("no hash %d", x)
		}
		out[i] = d.hashes[x]
	}
	return out, nil
}

// Tree returns the tree of the first n records.
func (d *Database) Tree(n int64) tlog.Tree {
	d.tb.Helper()
	h, err := tlog.TreeHash(n, d)
	if err != nil {
		d.tb.Fatal(err)
	}
	return tlog.Tree{N: n, Hash: h}
}

// Head returns the signed head of the first n records.
func (d *Database) Head(n int64) []byte {
	d.tb.Helper()
	return d.Sign(d.Tree(n))
}

// Sign returns a signed head for the given tree, which need not match the database.
func (d *Database) Sign(t tlog.Tree) []byte {
	d.tb.Helper()
	msg, err := note.Sign(&note.Note{Text: string(tlog.FormatTree(t))}, d.signer)
	if err != nil {
		d.tb.Fatal(err)
	}
	return msg
}

// Prove returns the consistency proof between the trees of the two given sizes, or nil if the older
// size is 0.
func (d *Database) Prove(newer, older int64) tlog.TreeProof {
	d.tb.Helper()
	if older == 0 {
		return nil
	}
	p, err := tlog.ProveTree(newer, older, d)
	if err != nil {
		d.tb.Fatal(err)
	}
	return p
}

// Record returns the record with the given id, with its inclusion proof for the given tree size.
func (d *Database) Record(id, size int64) artifact.Record {
	d.tb.Helper()
	p, err := tlog.ProveRecord(size, id, d)
	if err != nil {
		d.tb.Fatal(err)
	}
	if len(p) == 0 {
		p = nil
	}
	return artifact.Record{Database: d.Name, ID: id, Text: d.texts[id], TreeSize: size, Proof: p}
}

// Module is a fake module version with its contents.
type Module struct {
	module.Version
	Info, Mod []byte
	Zip       artifact.Ref
	ZipSum    string
	ID        int64 // the module's record number in the checksum database
}

// AddModule creates a fake module version with the given go.mod, and appends its record.
func (d *Database) AddModule(path, version, gomod string) Module {
	d.tb.Helper()
	m := d.module(path, version, gomod)
	m.ID = d.Add(string(artifact.NewOwnRecord(m.Version, m.ZipSum, artifact.ModSum(m.Mod)).Text))
	return m
}

func (d *Database) module(path, version, gomod string) Module {
	zip := []byte("zip of " + path + "@" + version)
	return Module{
		Version: module.Version{Path: path, Version: version},
		Info:    fmt.Appendf(nil, `{"Version":"%s","Time":"2024-05-06T07:08:09Z"}`, version),
		Mod:     []byte(gomod),
		Zip:     artifact.RefOf(zip),
		ZipSum:  d.sum("zip", zip),
	}
}

// Private creates a fake private module version. It returns a publication of all its artifacts,
// with a record for the cluster's own log.
func Private(tb testing.TB, path, version, gomod string) artifact.Publication {
	tb.Helper()
	d := Database{tb: tb}
	return d.module(path, version, gomod).Private()
}

// Private returns the publication of m with all its artifacts and a record for the cluster's own
// log.
func (m Module) Private() artifact.Publication {
	modSum := artifact.ModSum(m.Mod)
	manifest := artifact.Manifest{
		Module: m.Version,
		Record: artifact.NewOwnRecord(m.Version, m.ZipSum, modSum),
		ModSum: modSum,
		ZipSum: m.ZipSum,
		Info:   artifact.RefOf(m.Info),
		Mod:    artifact.RefOf(m.Mod),
		Zip:    m.Zip,
	}
	return artifact.Publication{Manifest: manifest, Info: m.Info, Mod: m.Mod}
}

// Publication returns the publication of m with all its artifacts. The record's inclusion proof is
// for the tree of the given size.
func (d *Database) Publication(m Module, size int64) artifact.Publication {
	d.tb.Helper()
	man, err := artifact.NewManifest(m.Version, d.Record(m.ID, size))
	if err != nil {
		d.tb.Fatal(err)
	}

	man.Info = artifact.RefOf(m.Info)
	man.Mod = artifact.RefOf(m.Mod)
	man.Zip = m.Zip
	return artifact.Publication{Manifest: man, Info: m.Info, Mod: m.Mod}
}

func (d *Database) sum(name string, data []byte) string {
	h, err := dirhash.Hash1([]string{name}, func(string) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(data)), nil
	})
	if err != nil {
		d.tb.Fatal(err)
	}
	return h
}
