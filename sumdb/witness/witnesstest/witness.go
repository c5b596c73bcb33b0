// Package witnesstest is a strict in-memory witness (c2sp.org/tlog-witness) for tests.
// It shares no code with the client or the verifier that it tests.
package witnesstest

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

// Witness is a fake witness. It handles any URL path that ends in /add-checkpoint, and is safe for
// concurrent use.
type Witness struct {
	name    string
	private ed25519.PrivateKey
	public  []byte // the public key, prefixed with its algorithm byte
	keyID   []byte

	mu             sync.Mutex // guards the fields below
	down           bool
	trusted        map[string]note.Verifier // by verifier key
	newest         map[string]tlog.Tree     // the last cosigned tree of each log, keyed by log name
	seenRoots      map[position]tlog.Hash   // the first validly signed root seen for each log and size
	contradictions []string
}

type position struct {
	origin string
	size   int64
}

// New returns a witness that does not trust any log yet. Its key is derived deterministically from
// the name.
func New(name string) *Witness {
	seed := sha256.Sum256([]byte(name))
	private := ed25519.NewKeyFromSeed(seed[:])
	const algCosignatureV1 = 4
	public := append([]byte{algCosignatureV1}, private.Public().(ed25519.PublicKey)...)
	id := sha256.Sum256(fmt.Appendf(nil, "%s\n%s", name, public))

	return &Witness{
		name:      name,
		private:   private,
		public:    public,
		keyID:     id[:4],
		trusted:   map[string]note.Verifier{},
		newest:    map[string]tlog.Tree{},
		seenRoots: map[position]tlog.Hash{},
	}
}

// Key returns the verifier key of the witness.
func (w *Witness) Key() string {
	return fmt.Sprintf("%s+%x+%s", w.name, w.keyID, base64.StdEncoding.EncodeToString(w.public))
}

// Trust makes the witness accept checkpoints signed with logKey, for the log of the same name. It
// panics on a malformed key.
func (w *Witness) Trust(logKey string) {
	v, err := note.NewVerifier(logKey)
	if err != nil {
		panic(err)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.trusted[logKey] = v
}

// SetDown sets whether the witness answers with status 503.
func (w *Witness) SetDown(down bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.down = down
}

// Tree returns the newest tree of a log that the witness has cosigned, or the zero tree.
func (w *Witness) Tree(name string) tlog.Tree {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.newest[name]
}

// Contradictions returns the validly signed checkpoints that had a wrong consistency proof, or
// whose root hash differed from that of an earlier checkpoint of the same size.
func (w *Witness) Contradictions() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.contradictions)
}

// Cosignature returns a signature line for any note text, without checking or recording it.
func (w *Witness) Cosignature(text string) string {
	now := uint64(time.Now().Unix())
	sig := ed25519.Sign(w.private, []byte("cosignature/v1\ntime "+strconv.FormatUint(now, 10)+"\n"+text))
	payload := slices.Concat(w.keyID, binary.BigEndian.AppendUint64(nil, now), sig)
	return "— " + w.name + " " + base64.StdEncoding.EncodeToString(payload) + "\n"
}

// ServeHTTP implements [http.Handler].
func (w *Witness) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	status, reply := http.StatusBadRequest, "want POST /add-checkpoint\n"
	if r.Method == http.MethodPost && strings.HasSuffix(r.URL.Path, "/add-checkpoint") {
		if body, err := io.ReadAll(http.MaxBytesReader(rw, r.Body, 64<<10)); err == nil {
			status, reply = w.add(string(body))
		}
	}

	if status == http.StatusConflict {
		rw.Header().Set("Content-Type", "text/x.tlog.size")
	}
	rw.WriteHeader(status)
	io.WriteString(rw, reply)
}

// submission is a parsed add-checkpoint request.
type submission struct {
	oldSize            int64
	proof              tlog.TreeProof
	checkpoint, origin string
	tree               tlog.Tree
}

// grammar matches the body of a request. Its groups are the old size (1), the proof (2) and the
// checkpoint (3), which contains the log's name (4), the tree size (5) and the root hash (6).
var grammar = regexp.MustCompile(`^old (0|[1-9]\d{0,17})\n((?:\S+\n)*)\n((.+)\n(0|[1-9]\d{0,17})\n(\S+)\n(?s:.*))$`)

func parse(body string) (s submission, ok bool) {
	m := grammar.FindStringSubmatch(body)
	if m == nil {
		return s, false
	}

	s.checkpoint = m[3]
	s.origin = m[4]
	s.oldSize, _ = strconv.ParseInt(m[1], 10, 64) // cannot overflow: the grammar allows at most 18 digits
	s.tree.N, _ = strconv.ParseInt(m[5], 10, 64)

	var hashes []tlog.Hash
	for field := range strings.FieldsSeq(m[6] + "\n" + m[2]) {
		h, err := tlog.ParseHash(field)
		if err != nil {
			return s, false
		}
		hashes = append(hashes, h)
	}
	s.tree.Hash, s.proof = hashes[0], hashes[1:]

	const maxProofLen = 63
	return s, len(s.proof) <= maxProofLen && s.oldSize <= s.tree.N
}

// extends reports whether the submitted proof shows that s.tree is an extension of current.
func (s submission) extends(current tlog.Tree) bool {
	if s.tree.N == 0 && s.tree.Hash != sha256.Sum256(nil) {
		return false
	}
	if s.oldSize == 0 {
		return len(s.proof) == 0
	}
	return tlog.CheckTree(s.proof, s.tree.N, s.tree.Hash, current.N, current.Hash) == nil
}

// add handles the body of an add-checkpoint request, and returns the response.
func (w *Witness) add(body string) (status int, reply string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.down {
		return http.StatusServiceUnavailable, "down\n"
	}
	s, ok := parse(body)
	if !ok {
		return http.StatusBadRequest, "malformed request\n"
	}

	var keys []note.Verifier
	for _, v := range w.trusted {
		if v.Name() == s.origin {
			keys = append(keys, v)
		}
	}
	if len(keys) == 0 {
		return http.StatusNotFound, "unknown origin\n"
	}
	n, err := note.Open([]byte(s.checkpoint), note.VerifierList(keys...))
	if err != nil {
		return http.StatusForbidden, "no trusted signature\n"
	}

	at := position{origin: s.origin, size: s.tree.N}
	if root, ok := w.seenRoots[at]; !ok {
		w.seenRoots[at] = s.tree.Hash
	} else if root != s.tree.Hash {
		w.recordContradiction(s)
	}

	current := w.newest[s.origin]
	rootDiffers := current.N > 0 && s.tree.N == current.N && s.tree != current
	if s.oldSize != current.N || rootDiffers {
		return http.StatusConflict, fmt.Sprintln(current.N)
	}
	if !s.extends(current) {
		w.recordContradiction(s)
		return http.StatusUnprocessableEntity, "inconsistent tree\n"
	}

	w.newest[s.origin] = s.tree
	return http.StatusOK, w.Cosignature(n.Text)
}

func (w *Witness) recordContradiction(s submission) {
	if !slices.Contains(w.contradictions, s.checkpoint) {
		w.contradictions = append(w.contradictions, s.checkpoint)
	}
}

// Transport passes each request to the handler of its host. It uses no network, so it works in
// simulated time.
type Transport map[string]http.Handler

// RoundTrip implements [http.RoundTripper].
func (t Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}

	h := t[r.URL.Host]
	if h == nil {
		return nil, fmt.Errorf("no such host: %s", r.URL.Host)
	}

	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return rec.Result(), nil
}
