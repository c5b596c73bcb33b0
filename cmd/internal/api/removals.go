package api

import (
	"fmt"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/replicate/backup/tend"
	"modmirror/replicate/catalog"
)

// Removal describes the removal of a module version. It is used for both requests and responses.
type Removal struct {
	Module  string `json:"module"`
	Version string `json:"version"`
	Reason  string `json:"reason"`
	// By names the person responsible, for the audit log. If the request arrives on the client
	// port, the name of the caller's token is used instead.
	By   string    `json:"by"`
	Time time.Time `json:"time,omitzero"` // set by the node
	// Undo requests that an earlier removal be reverted.
	Undo bool `json:"undo,omitzero"`
	// Bytes is the total size of the removed zips. It and the fields below are set only in
	// responses.
	Bytes int64 `json:"bytes,omitzero"`
	// Again is true if the version had already been removed.
	Again bool `json:"again,omitzero"`

	// Also lists the other versions that were affected because they contain the same code.
	Also []string `json:"also,omitempty"`
	// Kept lists separate uploads that are now refused too, but whose zips are not deleted.
	Kept []string `json:"kept,omitempty"`
	// SameCommit lists separate uploads of the same commit, which are not removed.
	SameCommit []string `json:"sameCommit,omitempty"`
	// UnknownCommit lists separate uploads that may have the same commit, and are not removed.
	UnknownCommit []string `json:"unknownCommit,omitempty"`
	// Warning is set if the request may have named the wrong module, or the removal is incomplete.
	Warning string `json:"warning,omitempty"`

	// Bucket reports on deleting the zip from the bucket. It is nil if there is no bucket or no
	// zip.
	Bucket *tend.Erasure `json:"bucket,omitempty"`

	Confirmation
}

// KeptAdvice explains [Removal.Kept], which must not be empty.
func (q Removal) KeptAdvice() string {
	return "also refused, but uploaded separately and not deleted: " + strings.Join(q.Kept, ", ") +
		"; undo this removal to serve them again"
}

// SameCommitNotice explains [Removal.SameCommit], which must not be empty.
func (q Removal) SameCommitNotice() string {
	return "not removed, although uploaded from the same commit: " + strings.Join(q.SameCommit, ", ")
}

// UnknownCommitNotice explains [Removal.UnknownCommit], which must not be empty.
func (q Removal) UnknownCommitNotice() string {
	const maxNamed = 10
	named := strings.Join(q.UnknownCommit[:min(len(q.UnknownCommit), maxNamed)], ", ")
	if more := len(q.UnknownCommit) - maxNamed; more > 0 {
		named += fmt.Sprintf(" and %d more", more)
	}
	return "not removed, and possibly from the same commit, because an upload stated none: " + named +
		"; check their files"
}

// Parse validates q and converts it to an [artifact.Removal]. It normalizes the version in the same
// way as the policy does.
func (q Removal) Parse() (artifact.Removal, error) {
	r := artifact.Removal{
		Module: module.Version{Path: q.Module, Version: q.Version},
		Time:   q.Time,
		By:     q.By,
		Reason: q.Reason,
	}

	mv, err := names.ParseVersion(q.Module + "@" + q.Version)
	isGoRelease := err == nil && mv.Path == toolchain && names.Release(mv) == mv.Version

	switch {
	case isGoRelease && !q.Undo:
		return r, fmt.Errorf("%s has a version for each platform; name one such as v0.0.1-go1.27.5.linux-amd64, or use a deny rule",
			toolchain)
	case err == nil:
		r.Module = mv
	case q.Version == "":
		return r, fmt.Errorf("%.100q has no version: want MODULE@VERSION, such as example.com/m@v1.2.3", q.Module)
	case strings.ContainsAny(q.Version, "<>=|, *") || strings.Count(q.Version, ".") < 2:
		return r, fmt.Errorf("%.100q is not an exact version, such as v1.2.3; to refuse several, use a deny rule",
			q.Version)
	default:
		return r, err
	}
	return r, catalog.CheckRemoval(r)
}

const toolchain = "golang.org/toolchain"

// BlocksRequest is the body of POST /v1/blocks. Exactly one field is set.
type BlocksRequest struct {
	Recheck string `json:"recheck,omitempty"` // a module path, optionally with "@" and a version
	Confirm bool   `json:"confirm,omitzero"`
}

// The states of a [Block].
const (
	Blocked = "blocked"
	// Pending means that this node refuses the version, but has not yet committed the block for the
	// rest of the cluster.
	Pending = "pending"
	// Suspect means that the upstream reports the version as malware, but the node still serves it.
	// If more than [malware.MaxModules] stored modules are reported at once, the upstream may be at
	// fault, so an operator must confirm the blocks.
	Suspect = "suspect"
)

// Block is a version that the upstream has blocked as malware, or removed.
type Block struct {
	Module  string    `json:"module"`
	Version string    `json:"version"`
	State   string    `json:"state"`
	Time    time.Time `json:"time"`
	// Stored is true if the mirror had stored the zip, so clients may already have downloaded it.
	Stored   bool   `json:"stored"`
	Upstream string `json:"upstream"`
	Reason   string `json:"reason"`
}

// ErrBlocksOff refuses a request about malware blocks on a node that keeps none.
var ErrBlocksOff = artifact.Rejected("this node runs with --no-malware-blocks")

// BlocksReport is the response body of /v1/blocks.
type BlocksReport struct {
	Blocks []Block `json:"blocks"`
	// Checked is the number of versions that were checked against the upstream for this request.
	Checked int `json:"checked,omitzero"`
	// Warnings explains to the user why Blocks may be incomplete.
	Warnings []string `json:"warnings,omitempty"`

	Confirmation
}

// Decision is the body of POST /v1/shadowed. With it, an operator declares that [Shadowed] versions
// are the company's own code ("adopted"), or that they are not ("disowned").
type Decision struct {
	// Match contains module patterns, optionally followed by "@" and versions. A Decision that
	// lists no versions never reverses an earlier decision, so adopting a whole organisation cannot
	// bring back code that was disowned.
	Match     string `json:"match"`
	Ownership string `json:"ownership"` // "adopted" or "disowned"
	// By is the name for the audit log. If the request arrives on the client port, the name of the
	// caller's token is used instead.
	By string `json:"by"`
}

// Shadowed is a version that was stored from a public source, but whose path matches a private
// module pattern. It may contain a stranger's code.
type Shadowed struct {
	Module    string `json:"module"`
	Version   string `json:"version"`
	Ownership string `json:"ownership"` // "undecided", "adopted" or "disowned"
}

// ShadowedReport is the response body of /v1/shadowed. For a POST, it lists only the versions that
// the posted [Decision] applied to.
type ShadowedReport struct {
	Versions []Shadowed `json:"versions"`
	// Warnings explains to the user why Versions may be incomplete.
	Warnings []string `json:"warnings,omitempty"`

	Confirmation
}

// Dismissal is the body of POST /v1/moved-tags.
type Dismissal struct {
	By string `json:"by"`
}
