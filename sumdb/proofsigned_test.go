package sumdb

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/checkpoint"
	"modmirror/sumdb/witness/witnesstest"
)

// oneRecord is a catalog without manifests, whose signed log has one record.
type oneRecord struct {
	proofCatalog
	record artifact.Logged
	names  []artifact.OwnName
}

func (*oneRecord) Manifest(context.Context, module.Version) (artifact.Manifest, error) {
	return artifact.Manifest{}, fs.ErrNotExist
}
func (*oneRecord) Hashes(context.Context) tlog.HashReader              { return nil }
func (l *oneRecord) Names(context.Context) ([]artifact.OwnName, error) { return l.names, nil }
func (l *oneRecord) Find(context.Context, module.Version) (artifact.Logged, error) {
	return l.record, nil
}

func (*oneRecord) FindReplacement(context.Context, module.Version) (artifact.Logged, error) {
	return artifact.Logged{}, fs.ErrNotExist
}

func TestSignedProof(t *testing.T) {
	t.Parallel()
	m := module.Version{Path: "example.com/m", Version: "v1.0.0"}
	sum := artifact.ModSum(nil)
	log := &oneRecord{record: artifact.Logged{Module: m, ZipSum: sum, ModSum: sum, Source: artifact.Source{Database: "sum.golang.org", ID: 7, TreeSize: 9}}}
	tree, w := tlog.Tree{N: 1, Hash: tlog.RecordHash(log.record.Text())}, witnesstest.New("w.example.org")
	sign := func(name string, checkpointTree tlog.Tree) (artifact.OwnName, []note.Verifier) {
		secret, key, err1 := note.GenerateKey(rand.Reader, name)
		signer, err2 := note.NewSigner(secret)
		verifier, err3 := note.NewVerifier(key)
		text := checkpoint.Format(name, checkpointTree)
		head, err4 := note.Sign(&note.Note{Text: string(tlog.FormatTree(tree))}, signer)
		second, err5 := note.Sign(&note.Note{Text: text}, signer)
		if err := errors.Join(err1, err2, err3, err4, err5); err != nil {
			t.Fatal(err)
		}
		h := artifact.OwnHead{Key: key, Note: head, Checkpoint: append(second, w.Cosignature(text)...), Witnesses: []string{w.Key()}}
		return artifact.OwnName{Name: name, Tree: tree, OwnHead: h}, []note.Verifier{verifier}
	}
	proof := func(names ...artifact.OwnName) Proof {
		log.names = names
		p, err := FullProofOf(t.Context(), log, log, m)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	first, pinned := sign("sum.example.com", tree)
	second, _ := sign("sum2.example.com", tree)
	for want, keys := range map[string][]note.Verifier{"PROVEN with the key sum.example.com+": pinned, "SIGNED with the key that the mirror names: " + second.Key: nil} {
		v, err := proof(first, second).Verify(m, keys, keys != nil)
		var out strings.Builder
		if err != nil || v.Print(&out) != nil || !strings.Contains(out.String(), want) || strings.Count(out.String(), "PROVEN") != len(keys) {
			t.Errorf("%v; want %q in\n%s", err, want, &out)
		}
	}

	impostor, _ := sign(first.Name, tree)
	twoTrees, _ := sign(second.Name, tlog.Tree{N: 2})
	for name, lie := range map[string]func(*Proof){
		"another key for the name":   func(p *Proof) { *p = proof(impostor) },
		"only another name":          func(p *Proof) { *p = proof(second) },
		"checkpoint of another tree": func(p *Proof) { *p = proof(first, twoTrees) },
		"another version":            func(p *Proof) { p.Version = "v1.0.1" },
		"another sum":                func(p *Proof) { p.ZipSum = artifact.ModSum([]byte("x")) },
		"another reference":          func(p *Proof) { p.Own.Record.Text = strings.Replace(p.Own.Record.Text, " 7 ", " 8 ", 1) },
		"another path":               func(p *Proof) { p.Own.Heads[0].Path = []tlog.Hash{{}} },
		"no cosignature":             func(p *Proof) { p.Own.Heads[0].Checkpoint, _, _ = strings.Cut(p.Own.Heads[0].Checkpoint, "— w.") },
		"a false public proof":       func(p *Proof) { p.Database = "sum.golang.org" },
	} {
		p := proof(first)
		lie(&p)
		if _, err := p.Verify(m, pinned, true); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}

	// Callers decide by the manifest whether a client may know of a private version.
	log.record.Source = artifact.Source{}
	if _, err := FullProofOf(t.Context(), log, log, m); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a private record without a manifest: %v", err)
	}
}
