package server

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"net/http"
	"strings"
	"sync"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

// simAuditor is a client of one name of the own checksum database. It keeps every head and record
// that any node has shown it, and proves that they belong to one history. It knows public keys and
// HTTP answers only, and uses no code of this program.
//
// It rebuilds the tree from the hashes of the records. A hash that it has is never replaced, so a
// head of a second history has a wrong root.
type simAuditor struct {
	key       note.Verifier
	witnesses note.Verifiers
	cosigners int // number of cosignatures that a checkpoint needs
	report    func(format string, args ...any)

	mu       sync.Mutex           // guards the rest
	size     int64                // of the rebuilt tree
	hashes   []tlog.Hash          // by tlog.StoredHashIndex
	notes    map[string]tlog.Tree // all heads and checkpoints, by their bytes
	unproven map[tlog.Tree]string // heads above size, with the node that showed them
	records  map[string]simRecord // by module@version
}

type simRecord struct {
	id   int64
	text string
}

// simAuditedNode is a node as the auditor sees it. get returns status 0 for a broken transfer.
type simAuditedNode struct {
	name string
	get  func(path string) (status int, body []byte)
}

func newSimAuditor(key string, witnesses []string, cosigners int, report func(string, ...any)) *simAuditor {
	v, err := note.NewVerifier(key)
	if err != nil {
		panic(err)
	}
	var list []note.Verifier
	for _, w := range witnesses {
		list = append(list, simCosigner(strings.SplitN(w, "+", 3)))
	}
	return &simAuditor{key: v, witnesses: note.VerifierList(list...), cosigners: cosigners, report: report,
		notes: map[string]tlog.Tree{}, unproven: map[tlog.Tree]string{}, records: map[string]simRecord{}}
}

func (a *simAuditor) get(n simAuditedNode, path string) (int, []byte) {
	return n.get("/sumdb/" + a.key.Name() + "/" + path)
}

// poll audits the newest head and checkpoint of a node. It returns the size of the head, or -1.
func (a *simAuditor) poll(n simAuditedNode) int64 {
	status, body := a.get(n, "latest")
	if status != http.StatusOK {
		return -1
	}
	size := a.head(n, body, false)
	if status, body = a.get(n, "checkpoint"); status != 0 && a.head(n, body, true) < size {
		a.report("%s has no checkpoint for its head of %d records", n.name, size)
	}
	return size
}

// lookup audits a node's answer for module@version, and returns it.
func (a *simAuditor) lookup(n simAuditedNode, version string) (int, string) {
	status, body := a.get(n, "lookup/"+version)
	if status != http.StatusOK {
		return status, string(body)
	}
	id, text, head, err := tlog.ParseRecord(body)
	if err != nil || id >= a.head(n, head, false) || !strings.HasPrefix(string(text), strings.Replace(version, "@", " ", 1)+" h1:") {
		a.report("%s answers for %s without its record, or with a head that does not cover it: %q", n.name, version, body)
		return status, string(body)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	r := simRecord{id, string(text)}
	if first, ok := a.records[version]; !ok {
		a.records[version] = r
	} else if first != r {
		a.report("%s: %s has the record %v for %s, which was %v", simForked, n.name, r, version, first)
	}
	return status, string(body)
}

// head audits a head or a checkpoint. It returns its size, or -1.
func (a *simAuditor) head(n simAuditedNode, msg []byte, checkpoint bool) int64 {
	id := fmt.Sprint(checkpoint, string(msg))
	a.mu.Lock()
	tree, seen := a.notes[id]
	have := a.size
	a.mu.Unlock()
	if !seen {
		var err error
		if tree, err = a.open(msg, checkpoint); err != nil {
			a.report("%s serves the invalid head %q: %v", n.name, msg, err)
			return -1
		}
	}
	leaves := a.fetchLeaves(n, tree, have)

	a.mu.Lock()
	defer a.mu.Unlock()
	a.notes[id], a.unproven[tree] = tree, n.name
	for ; a.size < have+int64(len(leaves)); a.size++ {
		more, _ := tlog.StoredHashesForRecordHash(a.size, leaves[a.size-have], a) // ReadHashes cannot fail
		a.hashes = append(a.hashes, more...)
	}
	for t, node := range a.unproven {
		if t.N > a.size {
			continue
		}
		delete(a.unproven, t)
		if root, _ := tlog.TreeHash(t.N, a); root != t.Hash {
			a.report("%s: %s has a head of %s with %d records and root %v, and other heads lead to %v", simForked, node, a.key.Name(), t.N, t.Hash, root)
		}
	}
	return tree.N
}

// open verifies the signatures of a head or a checkpoint.
func (a *simAuditor) open(msg []byte, checkpoint bool) (tlog.Tree, error) {
	signed, err := note.Open(msg, note.VerifierList(a.key))
	if err != nil {
		return tlog.Tree{}, err
	}
	if !checkpoint {
		return tlog.ParseTree([]byte(signed.Text))
	}
	if cosigned, err := note.Open(msg, a.witnesses); a.cosigners > 0 && (err != nil || len(cosigned.Sigs) < a.cosigners) {
		return tlog.Tree{}, fmt.Errorf("fewer than %d valid cosignatures", a.cosigners)
	}
	origin, rest, _ := strings.Cut(signed.Text, "\n")
	if origin != a.key.Name() {
		return tlog.Tree{}, fmt.Errorf("its first line is not %s", a.key.Name())
	}
	return tlog.ParseTree([]byte("go.sum database tree\n" + rest))
}

// fetchLeaves returns the proven hashes of a tree's records, beginning with first. A node that
// serves a head must also serve its tiles.
func (a *simAuditor) fetchLeaves(n simAuditedNode, tree tlog.Tree, first int64) []tlog.Hash {
	var indexes []int64
	for id := first; id < tree.N; id++ {
		indexes = append(indexes, tlog.StoredHashIndex(0, id))
	}
	if indexes == nil {
		return nil
	}
	tiles := &simTiles{auditor: a, node: n}
	leaves, err := tlog.TileHashReader(tree, tiles).ReadHashes(indexes)
	if err != nil && !tiles.died {
		a.report("%s does not prove its head of %d records: %v", n.name, tree.N, err)
	}
	return leaves
}

// ReadHashes implements [tlog.HashReader] for the rebuilt tree. The caller holds mu.
func (a *simAuditor) ReadHashes(indexes []int64) (hashes []tlog.Hash, err error) {
	for _, i := range indexes {
		hashes = append(hashes, a.hashes[i])
	}
	return hashes, nil
}

// finish checks that the tree contains all heads and records. It returns the number of records that
// no lookup has returned.
func (a *simAuditor) finish() (unseen int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for t, node := range a.unproven {
		a.report("%s had a head of %d records, and the log ends at %d", node, t.N, a.size)
	}
	for _, r := range a.records {
		if r.id >= a.size || a.hashes[tlog.StoredHashIndex(0, r.id)] != tlog.RecordHash([]byte(r.text)) {
			a.report("%s: the log of %s does not contain the record %v", simForked, a.key.Name(), r)
		}
	}
	return a.size - int64(len(a.records))
}

// simTiles implements [tlog.TileReader].
type simTiles struct {
	auditor *simAuditor
	node    simAuditedNode
	died    bool
}

func (*simTiles) Height() int                     { return 8 }
func (*simTiles) SaveTiles([]tlog.Tile, [][]byte) {}

func (r *simTiles) ReadTiles(tiles []tlog.Tile) (data [][]byte, err error) {
	for _, t := range tiles {
		status, body := r.auditor.get(r.node, t.Path())
		if r.died = status == 0; status != http.StatusOK {
			return nil, fmt.Errorf("%s: %d %s", t.Path(), status, body)
		}
		data = append(data, body)
	}
	return data, nil
}

// simCosigner is the name, hash and public key of a witness. It implements [note.Verifier] for
// c2sp.org/tlog-cosignature.
type simCosigner []string

func (c simCosigner) Name() string { return c[0] }

func (c simCosigner) KeyHash() (hash uint32) {
	fmt.Sscanf(c[1], "%x", &hash)
	return hash
}

func (c simCosigner) Verify(msg, sig []byte) bool {
	key, err := base64.StdEncoding.DecodeString(c[2])
	return err == nil && len(sig) > 8 && ed25519.Verify(key[1:], fmt.Appendf(nil, "cosignature/v1\ntime %d\n%s", binary.BigEndian.Uint64(sig), msg), sig[8:])
}

// simForked begins the report of a fork. The test of mutants looks for it.
const simForked = "FORK"
