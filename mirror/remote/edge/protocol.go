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
	StatementHeader = "Modmirror-Statement" // has the signed statement, in base64
	// CentreHeader is in every answer of a centre. It distinguishes the centre's refusals from those
	// of a proxy or an older release.
	CentreHeader = "Modmirror-Centre"
)

// AnswerKind is the kind of the statement about an answer.
const AnswerKind = "answer"

// Limits of the number of items in one request.
const (
	MaxCredentials = 1000
	MaxModules     = 200
	MaxRefusals    = 100
	MaxRows        = 1000
)

// Binding returns a hash that identifies one request. The centre signs it as [rules.Statement.For],
// so that the answer is valid for no other request.
func Binding(secretHash [sha256.Size]byte, path, nonce string, question []byte) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%x %q %q %x", secretHash, path, nonce, sha256.Sum256(question)))
	return hex.EncodeToString(sum[:])
}

// keySeparator divides the two parts of an edge's token. No secret contains it.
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
	Instance string `json:"instance"` // distinguishes the edges that share a token
	Version  string `json:"version"`  // the version of modmirror
	Hits     int64  `json:"hits"`     // requests that the edge has answered itself since its start
	Misses   int64  `json:"misses"`
	Behind   int64  `json:"behind,omitempty"`   // seconds for which the newest rules have waited to be adopted
	Backlog  int64  `json:"backlog,omitempty"`  // seconds for which sending the ledger has failed
	Stopped  bool   `json:"stopped,omitempty"`  // the edge has sent its whole ledger, and is shutting down
	Protocol int    `json:"protocol,omitempty"` // see [rules.Protocol]
}

// News answers a [Poll].
type News struct {
	Name   string   `json:"name"` // the name of the edge's token
	Read   []string `json:"read"` // the module patterns that the edge may read
	Mark   Mark     `json:"mark"`
	Rules  []byte   `json:"rules,omitempty"`  // omitted if the edge has these rules already
	Signed []byte   `json:"signed,omitempty"` // the statement about Rules

	Protocol int      `json:"protocol,omitempty"`
	Issuers  *Issuers `json:"issuers,omitempty"` // omitted if the edge has these issuers already

	// These say which briefings may be out of date.
	Stamp      string   `json:"stamp,omitempty"`      // changes when any rule does, even one hidden from the edge
	Changed    []string `json:"changed,omitempty"`    // module paths; the modules above and below them count too
	AllChanged bool     `json:"allChanged,omitempty"` // the centre cannot list the paths, so any may have changed
}

// Issuers lets an edge verify JWTs while the centre is unreachable.
type Issuers struct {
	Digest  string            `json:"digest"` // empty if there are no issuers
	List    []oidc.Delegation `json:"list,omitempty"`
	Partial bool              `json:"partial,omitempty"` // rules for modules that the edge may not read are omitted
}

// Modules asks for briefings.
type Modules struct {
	Mark Mark              `json:"mark"` // a node that has not reached this mark refuses to answer
	Have map[string]string `json:"have"` // by module path: the Digest of the edge's last briefing, or ""
}

// Briefings answers [Modules]. It leaves out the briefings that the edge has.
type Briefings struct {
	Modules map[string]Briefing `json:"modules"`
	Failed  []string            `json:"failed,omitempty"` // the edge must ask about these again
}

// Briefing is the information about a module that an edge needs to answer like the centre, even
// during an outage.
type Briefing struct {
	Digest string `json:"digest"` // a hash of the other fields
	guard.Survey

	List   []byte `json:"list"` // the answer to /@v/list; nil if it is unknown
	Latest []byte `json:"latest,omitempty"`
	Newest string `json:"newest,omitempty"` // the stored version whose go.mod has the retractions

	// Absent has the versions at paths above and below the module that are known not to exist. An
	// empty version means that the path is no module at all.
	Absent []module.Version `json:"absent,omitempty"`
}

// DigestOf returns a short hash of the JSON of a message.
func DigestOf(message any) string {
	b, _ := json.Marshal(message) // an error shows when the message itself is sent
	return fmt.Sprintf("%.12x", sha256.Sum256(b))
}

// Credentials asks about the credentials of clients.
type Credentials struct {
	Mark Mark         `json:"mark"` // a node that has not reached this mark refuses to answer
	List []Credential `json:"list"`
}

// Credential is a token without its secret, or a JWT.
type Credential struct {
	Prefix string `json:"prefix,omitempty"` // the start of a token, up to its last underscore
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
	Invalid string    `json:"invalid,omitempty"` // why the credential is not valid; "": the centre does not know it
	Person  string    `json:"person,omitempty"`
	Read    []string  `json:"read,omitempty"`
	Expires time.Time `json:"expires,omitzero"`
}

// Sums is the centre's record of a version.
type Sums struct {
	Module module.Version `json:"module"`
	Zip    string         `json:"zip"` // the h1 hashes of go.sum
	Mod    string         `json:"mod"`
	Info   []byte         `json:"info"` // the stored .info file, even if the policy refuses the version
}

// Batch carries ledger rows of one edge, with their totals so far.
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
