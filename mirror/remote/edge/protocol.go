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
	StatementHeader = "Modmirror-Statement" // carries the signed statement, in base64
	// CentreHeader is in every answer of a centre. It distinguishes the centre's refusals from those
	// of a proxy or an older release.
	CentreHeader = "Modmirror-Centre"
)

// AnswerKind is the [rules.Statement.Kind] with which the centre signs its responses.
const AnswerKind = "answer"

// The maximum number of items in one request.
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

// ParseToken splits an edge token into its two parts. Its errors never quote the token.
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

// Mark is a position in the centre's audit log. Every revocation adds a row to that log, and all
// nodes number the rows identically, so a mark shows which revocations a node has applied.
type Mark struct {
	Cluster string `json:"cluster"` // changes when the centre is restored
	Audit   int64  `json:"audit"`   // the number of the last row
}

// Before reports whether m may lack a revocation that other has.
func (m Mark) Before(other Mark) bool { return m.Cluster == other.Cluster && m.Audit < other.Audit }

// Poll is a long-poll request for [News]. The centre responds as soon as its rules differ from the
// edge's, or its mark is newer.
type Poll struct {
	Wait   int    `json:"wait"`  // seconds after which the centre answers without news
	Rules  string `json:"rules"` // SHA-256 of the rules that the edge has; "": none
	Mark   Mark   `json:"mark"`
	Report Report `json:"report"`

	Changes int64  `json:"changes,omitempty"` // how far back to report changed modules, in milliseconds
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

	// The following fields tell the edge which briefings may be out of date.
	Stamp      string   `json:"stamp,omitempty"`      // changes when any rule does, even one hidden from the edge
	Changed    []string `json:"changed,omitempty"`    // module paths; ancestors and descendants are affected too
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

// Briefings is the response to [Modules]. It omits briefings that the edge already has.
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

	// Absent lists versions that are known not to exist at ancestors and descendants of the
	// module's path. An empty version means that the path is not a module at all.
	Absent []module.Version `json:"absent,omitempty"`
}

// DigestOf returns a short hash of the JSON of a message.
func DigestOf(message any) string {
	b, _ := json.Marshal(message) // any error surfaces when the message itself is sent
	return fmt.Sprintf("%.12x", sha256.Sum256(b))
}

// Credentials is a request to check the credentials that clients have presented to the edge.
type Credentials struct {
	Mark Mark         `json:"mark"` // a node that has not reached this mark refuses to answer
	List []Credential `json:"list"`
}

// Credential is a token without its secret, or a JWT.
type Credential struct {
	Prefix string `json:"prefix,omitempty"` // the start of a token, up to its last underscore
	Hash   string `json:"hash,omitempty"`   // SHA-256 of the whole token
	JWT    string `json:"jwt,omitempty"`
	Used   bool   `json:"used,omitempty"` // whether a client has presented it since the last check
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
