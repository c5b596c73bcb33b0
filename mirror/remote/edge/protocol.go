package edge

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/auth/oidc"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/ledger"
)

// The routes of the centre. All take POST.
const (
	PollPath    = "/v1/edge/poll"    // [Poll], answered by [News]
	ReadersPath = "/v1/edge/readers" // [Credentials], answered by [Readers]
	SumsPath    = "/v1/edge/sums"    // a [module.Version], answered by [Sums]
	LedgerPath  = "/v1/edge/ledger"  // [Batch], answered by an empty object
	ModulesPath = "/v1/edge/modules" // [Modules], answered by [Briefings]; from protocol 2 on
	FeedPath    = "/v1/edge/feed"    // [Feed], answered by the bytes of the feed, without a statement
)

// The headers of the link.
const (
	NonceHeader     = "Modmirror-Nonce"
	StatementHeader = "Modmirror-Statement" // in base64
	// CentreHeader is in every answer of a centre. It tells the centre's refusals from those of a
	// proxy or an older release.
	CentreHeader = "Modmirror-Centre"
)

// AnswerKind is the kind of the statement about an answer.
const AnswerKind = "answer"

// Bounds of messages.
const (
	MaxCredentials = 1000 // in one question
	MaxModules     = 200  // in one question
	MaxRefusals    = 100  // in one batch
	MaxRows        = 1000 // in one batch
)

// Binding returns the field For of the statements in the answer to a request.
func Binding(secretHash [sha256.Size]byte, path, nonce string, question []byte) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%x %q %q %x", secretHash, path, nonce, sha256.Sum256(question)))
	return hex.EncodeToString(sum[:])
}

// keySeparator is not part of any secret.
const keySeparator = "~"

// FormatToken returns the token of an edge.
func FormatToken(secret, verifierKey string) string { return secret + keySeparator + verifierKey }

// ParseToken returns the parts of the token of an edge. Its errors do not quote the token.
func ParseToken(token string) (secret, verifierKey string, err error) {
	secret, verifierKey, found := strings.Cut(strings.TrimSpace(token), keySeparator)
	if !found || !strings.HasPrefix(secret, tokenMark) {
		return "", "", errors.New("this is not the token of an edge; run modmirror token add NAME --edge at the centre")
	}
	if _, err := note.NewVerifier(verifierKey); err != nil || strings.ContainsAny(secret, " \t\r\n") {
		return "", "", errors.New("the token of the edge is cut short or altered; copy the whole line")
	}
	return secret, verifierKey, nil
}

// Mark says which revocations a node of the centre has applied. Each is a row of the audit, and
// all nodes number these rows alike.
type Mark struct {
	Cluster string `json:"cluster"` // changes when the centre is restored
	Audit   int64  `json:"audit"`   // the number of the last row
}

// Before reports whether m may lack a revocation that other has.
func (m Mark) Before(other Mark) bool { return m.Cluster == other.Cluster && m.Audit < other.Audit }

// Poll asks for news. The centre answers as soon as it has other rules or a newer mark.
type Poll struct {
	Wait   int    `json:"wait"`  // seconds after which the centre answers without news
	Rules  string `json:"rules"` // SHA-256 of the rules that the edge has; "": none
	Mark   Mark   `json:"mark"`
	Report Report `json:"report"`

	Changes int64  `json:"changes,omitempty"` // asks for the modules that changed in this many past milliseconds
	Issuers string `json:"issuers,omitempty"` // the Digest of the [Issuers] that the edge has
}

// Report is the state of one running edge.
type Report struct {
	Instance string `json:"instance"` // tells the edges with one token apart
	Version  string `json:"version"`  // of the program
	Hits     int64  `json:"hits"`     // requests since its start that it answered itself
	Misses   int64  `json:"misses"`
	Behind   int64  `json:"behind,omitempty"`   // seconds for which it has not managed to adopt the newest rules
	Backlog  int64  `json:"backlog,omitempty"`  // seconds for which it has not managed to send its ledger
	Stopped  bool   `json:"stopped,omitempty"`  // it has sent its whole ledger, and stops
	Protocol int    `json:"protocol,omitempty"` // see [rules.Protocol]
}

// News answers a [Poll].
type News struct {
	Name   string   `json:"name"` // of the edge's token
	Read   []string `json:"read"` // the patterns of that token
	Mark   Mark     `json:"mark"`
	Rules  []byte   `json:"rules,omitempty"`  // only if they are new to the edge
	Signed []byte   `json:"signed,omitempty"` // the statement about Rules

	Protocol int      `json:"protocol,omitempty"`
	Issuers  *Issuers `json:"issuers,omitempty"` // only if they are new to the edge

	// These say which briefings may be out of date.
	Stamp      string   `json:"stamp,omitempty"`      // changes with all rules, also those that the edge may not know
	Changed    []string `json:"changed,omitempty"`    // module paths; the modules above and below them count too
	AllChanged bool     `json:"allChanged,omitempty"` // the node cannot name the paths
}

// Issuers lets an edge verify JWTs while the centre is away.
type Issuers struct {
	Digest  string            `json:"digest"` // "": there are none
	List    []oidc.Delegation `json:"list,omitempty"`
	Partial bool              `json:"partial,omitempty"` // rules about modules beyond the edge's right are left out
}

// Modules asks for briefings.
type Modules struct {
	Mark Mark              `json:"mark"` // a node that is before this mark refuses to answer
	Have map[string]string `json:"have"` // by module path: the Digest of the edge's last briefing, or ""
}

// Briefings answers [Modules]. It leaves out the briefings that the edge has.
type Briefings struct {
	Modules map[string]Briefing `json:"modules"`
	Failed  []string            `json:"failed,omitempty"` // the edge must ask about these again
}

// Briefing is the centre's knowledge of a module, as far as an edge needs it to give the same answers
// without the link.
type Briefing struct {
	Digest string `json:"digest"` // of the other fields
	guard.Survey

	List   []byte           `json:"list"` // nil: unknown
	Latest []byte           `json:"latest,omitempty"`
	Newest string           `json:"newest,omitempty"` // the stored version whose go.mod has the retractions
	Absent []module.Version `json:"absent,omitempty"` // above and below the module; without a version: no module
}

// DigestOf returns a short hash of the JSON of a message.
func DigestOf(message any) string {
	b, _ := json.Marshal(message) // the answer with that message would fail too
	return fmt.Sprintf("%.12x", sha256.Sum256(b))
}

// Credentials asks about the credentials of clients.
type Credentials struct {
	Mark Mark         `json:"mark"` // a node that is before this mark refuses to answer
	List []Credential `json:"list"`
}

// Credential is a token without its secret, or a JWT.
type Credential struct {
	Prefix string `json:"prefix,omitempty"` // of a token, up to its last underscore
	Hash   string `json:"hash,omitempty"`   // SHA-256 of the whole token
	JWT    string `json:"jwt,omitempty"`
	Used   bool   `json:"used,omitempty"` // a client has sent it since the last question about it
}

// Readers answers [Credentials], in the same order.
type Readers struct {
	Mark Mark     `json:"mark"`
	List []Reader `json:"list"`
}

// Reader is the owner of a credential. It is never an admin.
type Reader struct {
	Name    string    `json:"name,omitempty"`    // "": the credential is not valid
	Invalid string    `json:"invalid,omitempty"` // the reason for the client; "": it is unknown
	Person  string    `json:"person,omitempty"`
	Read    []string  `json:"read,omitempty"`
	Expires time.Time `json:"expires,omitzero"`
}

// Sums is the centre's record of a version.
type Sums struct {
	Module module.Version `json:"module"`
	Zip    string         `json:"zip"` // the h1 hashes of go.sum
	Mod    string         `json:"mod"`
	Info   []byte         `json:"info"` // as stored, even if the policy refuses the version
}

// Batch is rows of the ledger of one edge, with their totals so far.
type Batch struct {
	Instance string       `json:"instance"`
	Now      time.Time    `json:"now"` // the edge's clock, to correct the times for skew
	Rows     []ledger.Row `json:"rows"`

	Refusals []ledger.Refusal `json:"refusals,omitempty"` // for --refusals-to; unlike rows, each is sent once
}

// Feed asks for an advisory feed.
type Feed struct {
	Digest string `json:"digest"` // SHA-256, as in the rules
}
