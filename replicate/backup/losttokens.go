package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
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

// LostPermissions names a CI or edge token that has gained permissions since the backup.
type LostPermissions struct {
	Name string `json:"name"`
	// Read and Publish are all patterns that the token should have.
	Read    []string `json:"read,omitempty"`
	Publish []string `json:"publish,omitempty"`
}

// tokenFinder collects the tokens of later catalogs.
type tokenFinder struct {
	rules *history.Restore
	now   time.Time
	valid map[string]catalog.Token // the CI and edge tokens that a later catalog accepts, by hash
}

// add adds the tokens of d, unless it belongs to another mirror or precedes the backup.
func (f *tokenFinder) add(ctx context.Context, d laterData, rel history.Found) error {
	// A catalog that is read from a bucket counts the bucket's last cluster among its ancestors.
	isAncestor := rel.Ours.DescendsFrom(rel.Theirs) && d.origin != laterBackup
	if !rel.Theirs.IsRelated(rel.Ours) || isAncestor || rel.Precedes {
		return nil
	}

	f.rules.GiveUp(rel.Theirs)
	return d.EachToken(ctx, func(t catalog.Token) {
		hash := history.HashText(t.Hash)
		if _, isKnown := f.valid[hash]; !isKnown && t.Kind == catalog.CI && !t.Expired(f.now) {
			f.valid[hash] = t
		}
	})
}

// keep adds the lost tokens and permissions to the report, sorted by name.
func (f *tokenFinder) keep(report *RestoreReport) {
	tokens, widened := f.rules.Lost()
	for _, t := range widened {
		report.LostPermissions = append(report.LostPermissions, LostPermissions{t.Name, t.Read, t.Publish})
	}

	var all []LostToken
	for _, lost := range tokens {
		t, isValid := f.valid[lost.Hash]
		if !isValid { // it has expired since
			continue
		}

		var commands []string
		if lost.NameIsTaken {
			commands = append(commands, "modmirror token revoke "+t.Name)
		}
		commands = append(commands, TokenAddCommand(t))
		all = append(all, LostToken{Name: t.Name, Edge: t.Edge, Rights: t.Rights(), commands: commands})
	}

	slices.SortStableFunc(all, func(a, b LostToken) int { return cmp.Compare(a.Name, b.Name) })
	report.LostTokens = slices.CompactFunc(all, func(a, b LostToken) bool { return a.Name == b.Name })
}

// command returns the command that gives the token its permissions again.
func (p LostPermissions) command() string {
	words := append([]string{"modmirror", "token", "edit", p.Name}, patternFlags(p.Read, p.Publish)...)
	return printable.Text(printable.Shell(words...))
}

func patternFlags(read, publish []string) (words []string) {
	if len(read) > 0 {
		words = append(words, "--read", strings.Join(read, ","))
	}
	if len(publish) > 0 {
		words = append(words, "--publish", strings.Join(publish, ","))
	}
	return words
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
	words = append(words, patternFlags(t.Read, t.Publish)...)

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
	for _, p := range r.LostPermissions {
		fmt.Fprintf(w, "! lost permissions, which token edit added after the backup: token %s\n",
			printable.Line(p.Name))
	}
}
