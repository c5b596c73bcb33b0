package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/base/printable"
	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
)

// LostToken is a CI or edge token that the old cluster accepted, and that the restored one refuses.
type LostToken struct {
	Name   string `json:"name"`
	Edge   bool   `json:"edge,omitempty"`
	Rights string `json:"rights"`

	commands []string // create it again
}

// tokenFinder collects the tokens of later catalogs.
type tokenFinder struct {
	restored history.State
	now      time.Time
	valid    []catalog.Token // the CI and edge tokens that a later catalog accepts
	revoked  map[string]bool // the hashes that a later catalog has revoked
}

// compare adds the tokens of d, unless it belongs to another mirror or precedes the backup.
func (f *tokenFinder) compare(ctx context.Context, d laterData, rel relation) error {
	// A catalog that is read from a bucket counts the bucket's last cluster among its ancestors.
	isAncestor := rel.ours.DescendsFrom(rel.theirs) && d.origin != laterBackup
	if !rel.theirs.IsRelated(rel.ours) || isAncestor || rel.precedes {
		return nil
	}

	maps.Copy(f.revoked, rel.theirs.Revoked)
	return d.EachToken(ctx, func(t catalog.Token) {
		if t.Kind == catalog.CI && !t.Expired(f.now) {
			f.valid = append(f.valid, t)
		}
	})
}

// lost returns the collected tokens that the restored cluster refuses, sorted by name.
func (f *tokenFinder) lost(r RestoreReport) (lost []LostToken) {
	isTaken := map[string]bool{}
	for _, t := range f.restored.Tokens {
		isTaken[t.ID] = true
	}

	for _, t := range f.valid {
		hash := history.HashText(t.Hash)
		_, isRestored := f.restored.Tokens[hash]
		stillWorks := isRestored && !r.keepsRevoked(t)
		if stillWorks || f.revoked[hash] || f.restored.Revoked[hash] {
			continue
		}

		var commands []string
		if isTaken[t.ID()] && !r.keepsRevoked(t) { // the backup has an earlier secret
			commands = append(commands, "modmirror token revoke "+t.Name)
		}
		lost = append(lost, LostToken{Name: t.Name, Edge: t.Edge, Rights: t.Rights(), commands: append(commands, TokenAddCommand(t))})
	}

	slices.SortStableFunc(lost, func(a, b LostToken) int { return cmp.Compare(a.Name, b.Name) })
	return slices.CompactFunc(lost, func(a, b LostToken) bool { return a.Name == b.Name })
}

// TokenAddCommand returns the command that creates a token with the name, permissions and expiry of t.
func TokenAddCommand(t catalog.Token) string {
	words := []string{"modmirror", "token", "add", t.Name}
	if t.Edge {
		words = append(words, "--edge")
	}
	if t.Admin {
		words = append(words, "--admin")
	}
	if len(t.Read) > 0 {
		words = append(words, "--read", strings.Join(t.Read, ","))
	}
	if len(t.Publish) > 0 {
		words = append(words, "--publish", strings.Join(t.Publish, ","))
	}

	expires := "never"
	if !t.Expires.IsZero() {
		expires = t.Expires.Local().Format(time.DateOnly)
	}
	return printable.Text(printable.Shell(append(words, "--expires", expires)...))
}

func (r RestoreReport) printLostTokens(w io.Writer) {
	for _, t := range r.LostTokens {
		kind := "CI"
		if t.Edge {
			kind = "edge"
		}
		fmt.Fprintf(w, "! lost %s token, which was made or changed after the backup, and now gets 401: %s\n",
			kind, printable.Line(t.Name))
	}
}
