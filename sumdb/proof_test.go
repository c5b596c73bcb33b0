package sumdb

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/sumdbtest"
)

// madeProof returns a genuine proof of hello, and its database.
func madeProof(t *testing.T) (p Proof, hello module.Version, db *sumdbtest.Database, key note.Verifier) {
	t.Helper()
	hello = module.Version{Path: "example.com/hello", Version: "v1.0.0"}
	db = sumdbtest.New("sum.example.com")
	db.Grow(5)
	zip, mod := sumdbtest.Sum("zip"), sumdbtest.Sum("mod")
	id := db.Add(hello, zip, mod)
	db.Add(module.Version{Path: "example.com/hello", Version: "v1.1.0"}, zip, sumdbtest.Sum("other"))
	n := db.Size()
	m, err := artifact.NewManifest(hello, artifact.Record{
		Database: db.Name(), ID: id, Text: []byte(sumdbtest.Text(hello, zip, mod)), TreeSize: n, Proof: db.Prove(n, id),
	})
	if err != nil {
		t.Fatal(err)
	}
	m.Zip = artifact.RefOf([]byte("bytes"))
	data, err := json.Marshal(newProof(m, db.Head(n)))
	if err != nil {
		t.Fatal(err)
	}
	if p, err = ParseProof(data); err != nil {
		t.Fatal(err)
	}
	if key, err = note.NewVerifier(db.Key()); err != nil {
		t.Fatal(err)
	}
	return p, hello, db, key
}

// A proof that a lying mirror has changed is never PROVEN.
func TestProofIsChecked(t *testing.T) {
	t.Parallel()
	p, hello, db, key := madeProof(t)
	if got, err := p.Check(hello, []note.Verifier{key}); err != nil || got != key {
		t.Fatalf("the genuine proof: %v", err)
	}
	other := module.Version{Path: "example.com/hello", Version: "v1.1.0"}
	evil := sumdbtest.New("evil.example.com")
	evil.Grow(7)
	stranger, err := note.Sign(&note.Note{Text: "go.sum database tree\n7\n" + db.Root(7).String() + "\n"}, signerOf(t, "evil.example.com"))
	if err != nil {
		t.Fatal(err)
	}
	_, strangerLine, _ := strings.Cut(string(stranger), "\n\n")
	for what, change := range map[string]func(*Proof){
		"another module":      func(p *Proof) { p.Module = "example.com/evil" },
		"another version":     func(p *Proof) { p.Version = "v1.1.0" },
		"id":                  func(p *Proof) { p.Record.ID++ },
		"negative id":         func(p *Proof) { p.Record.ID = -1 },
		"text":                func(p *Proof) { p.Record.Text = strings.Replace(p.Record.Text, "h1:", "h1:A", 1) },
		"more text":           func(p *Proof) { p.Record.Text += "example.com/evil v1.0.0 h1:x\n" },
		"another record":      func(p *Proof) { p.Record.Text = sumdbtest.Text(other, p.ZipSum, p.ModSum) },
		"zip sum":             func(p *Proof) { p.ZipSum = sumdbtest.Sum("evil") },
		"go.mod sum":          func(p *Proof) { p.ModSum = sumdbtest.Sum("evil") },
		"zip sum in colours":  func(p *Proof) { p.ZipSum += "\x1b[2J" },
		"no path":             func(p *Proof) { p.Path = nil },
		"a hash of the path":  func(p *Proof) { p.Path = slices.Clone(p.Path); p.Path[0] = tlog.Hash{} },
		"a longer path":       func(p *Proof) { p.Path = append(slices.Clone(p.Path), tlog.Hash{}) },
		"smaller head":        func(p *Proof) { p.TreeHead = string(db.Head(6)) },
		"head, a bit flipped": func(p *Proof) { p.TreeHead = strings.Replace(p.TreeHead, "\n7\n", "\n6\n", 1) },
		"head of another key": func(p *Proof) { p.TreeHead = string(evil.Head(7)) },
		"no head":             func(p *Proof) { p.TreeHead = "" },
		"more signatures":     func(p *Proof) { p.TreeHead += strangerLine },
		"another database":    func(p *Proof) { p.Database = "evil.example.com" },
		"digest":              func(p *Proof) { p.Zip = &proofRef{SHA256: "deadbeef\x1b[2J\nPROVEN anything", Size: 1} },
		"size":                func(p *Proof) { p.Zip = &proofRef{SHA256: p.Zip.SHA256, Size: -7} },
		"digest of go.mod":    func(p *Proof) { p.Mod = &proofRef{} },
	} {
		lie := p
		change(&lie)
		if _, err := lie.Check(hello, []note.Verifier{key}); err == nil {
			t.Errorf("%s: proven", what)
		} else if strings.ContainsAny(err.Error(), "\x1b") {
			t.Errorf("%s: the error has control characters: %q", what, err)
		}
	}
	if _, err := p.Check(other, []note.Verifier{key}); err == nil {
		t.Error("proven for another version than the one asked for")
	}
	if _, err := p.Check(hello, nil); err == nil {
		t.Error("proven without a pinned key")
	}
}

// logOf is a provable with an own log and one manifest.
type logOf struct {
	*sumdbtest.Catalog
	man  artifact.Manifest
	root tlog.Hash
}

func (l logOf) Manifest(context.Context, module.Version) (artifact.Manifest, error) {
	return l.man, nil
}
func (l logOf) LogRoot(context.Context, int64) (tlog.Hash, error) { return l.root, nil }

// The record of a private module is proven against the root of the cluster's own log. The output
// claims no signature, and no pinned key accepts it as a record of a database.
func TestOwnProof(t *testing.T) {
	t.Parallel()
	db := sumdbtest.New("cluster.example.com")
	db.Grow(5)
	m := module.Version{Path: "corp.example.com/p", Version: "v1.0.0"}
	r := artifact.NewOwnRecord(m, sumdbtest.Sum("zip"), sumdbtest.Sum("mod"))
	id := db.Add(m, sumdbtest.Sum("zip"), sumdbtest.Sum("mod"))
	r.Database, r.ID, r.TreeSize, r.Proof = "cluster+one", id, db.Size(), db.Prove(db.Size(), id)
	man, err := artifact.NewManifest(m, r)
	if err != nil {
		t.Fatal(err)
	}
	p, err := ProofOf(t.Context(), logOf{man: man, root: db.Root(db.Size())}, m)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.CheckOwn(m); err != nil || !p.IsOwn() {
		t.Errorf("CheckOwn = %v", err)
	}
	key, err := note.NewVerifier(db.Key())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Check(m, []note.Verifier{key}); err == nil {
		t.Error("a key proves it")
	}
	var text bytes.Buffer
	if err := p.PrintOwn(&text); err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{"record 5 of cluster+one\n", "6 records\n  " + db.Root(6).String(), p.ZipSum, "IN THE LOG of this cluster"} {
		if !strings.Contains(text.String(), part) {
			t.Errorf("printed without %q:\n%s", part, text.String())
		}
	}
	if strings.Contains(text.String(), "PROVEN") || strings.Contains(text.String(), "signed tree head") {
		t.Errorf("printed as if it were signed:\n%s", text.String())
	}
	for what, change := range map[string]func(*Proof){
		"another version":               func(p *Proof) { p.Version = "v1.1.0" },
		"another sum":                   func(p *Proof) { p.ZipSum = sumdbtest.Sum("evil") },
		"another root":                  func(p *Proof) { p.Log = &proofLog{p.Log.Size, tlog.Hash{}} },
		"no root":                       func(p *Proof) { p.Log = nil },
		"a database":                    func(p *Proof) { p.Database = "sum.example.com" },
		"a tree head":                   func(p *Proof) { p.TreeHead = string(db.Head(6)) },
		"a name that clears the screen": func(p *Proof) { p.Database += "\x1b[2J" },
		"no path":                       func(p *Proof) { p.Path = nil },
		"digest":                        func(p *Proof) { p.Zip = &proofRef{SHA256: "x", Size: 1} },
	} {
		lie := p
		change(&lie)
		if err := lie.CheckOwn(m); err == nil {
			t.Errorf("%s: accepted", what)
		}
	}
}

func signerOf(t *testing.T, name string) note.Signer {
	t.Helper()
	skey, _, err := note.GenerateKey(rand.Reader, name)
	if err != nil {
		t.Fatal(err)
	}
	s, err := note.NewSigner(skey)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// A proof prints the same after a JSON round trip, and marks the mirror's claims as such.
func TestProofIsPrinted(t *testing.T) {
	t.Parallel()
	p, _, _, key := madeProof(t)
	var text, doc bytes.Buffer
	if err := p.Print(&text, key); err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{"example.com/hello@v1.0.0\n", p.ZipSum + "  (the mirror stores sha256:" + p.Zip.SHA256, p.ModSum + "  (bytes not stored)",
		fmt.Sprintf("PROVEN with the key sum.example.com+%08x alone", key.KeyHash())} {
		if !strings.Contains(text.String(), part) {
			t.Errorf("printed without %q:\n%s", part, text.String())
		}
	}
	if err := json.NewEncoder(&doc).Encode(p); err != nil {
		t.Fatal(err)
	}
	again, err := ParseProof(doc.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(again, p) {
		t.Errorf("%v, want %v", again, p)
	}
	for _, junk := range []string{"{}", " x", "\n[]"} {
		if _, err := ParseProof(append(slices.Clone(doc.Bytes()), junk...)); err == nil {
			t.Errorf("a proof followed by %q is accepted", junk)
		}
	}
	if _, err := ParseProof([]byte(`{"modul":"x"}`)); err == nil {
		t.Error("an unknown field is accepted")
	}
}

// An accepted proof survives a round trip.
func FuzzParseProof(f *testing.F) {
	f.Add([]byte(`{"module":"a.b/c","version":"v1.0.0","modSum":"h1:x","zipSum":"h1:y","database":"d","record":{"id":1,"text":"t"},"treeHead":"n","path":["AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="]}`))
	f.Add([]byte(`{"zip":{"sha256":"aa","size":-1}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		p, err := ParseProof(data)
		if err != nil {
			return
		}
		out, err := json.Marshal(p)
		if err != nil {
			t.Fatal(err)
		}
		again, err := ParseProof(out)
		if err != nil {
			t.Fatalf("%s: %v", out, err)
		}
		if second, err := json.Marshal(again); err != nil || !bytes.Equal(out, second) {
			t.Errorf("%s and then %s, %v", out, second, err)
		}
	})
}
