package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// changeTokens changes the tokens of a mirror whose backup has "kept" and "renewed".
func (v vault) changeTokens() {
	t := v.s.t
	edge := catalog.Token{Name: "paris", Edge: true, Read: []string{"*"}, Created: time.Now(), By: "root"}
	edge.NewSecret()
	withNode(t, v.s.dir, func(n *replicate.Node) {
		must(t, errors.Join(n.Tokens.AddToken(t.Context(), edge),
			n.Tokens.RevokeToken(t.Context(), catalog.TokenID("renewed"), "root")))
	})

	v.addToken("renewed")
	v.addToken("deploy")
	gone := v.addToken("gone")
	withNode(t, v.s.dir, func(n *replicate.Node) { must(t, n.Tokens.RevokeToken(t.Context(), gone.ID(), "root")) })
}

func wantLostTokens(t *testing.T, rep RestoreReport, want ...string) {
	t.Helper()
	var got []string
	for _, token := range rep.LostTokens {
		got = append(got, token.Name)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the lost tokens are %q, want %q", got, want)
	}
	must(t, rep.Err())
}

func TestRestoreNamesLaterTokens(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		v.addToken("kept")
		v.addToken("renewed")
		v.ship()
		backup, earlier := v.s.backupTo("backup"), time.Now()
		behind := filepath.Join(t.TempDir(), "behind")
		must(t, os.CopyFS(behind, os.DirFS(v.s.dir)))
		time.Sleep(time.Minute)
		v.changeTokens()
		v.ship()

		wantLostTokens(t, v.says(v.options()))

		o := v.options()
		o.At = earlier
		rep := v.says(o, "lost edge token", "token add paris --edge --read '*' --expires never",
			"token revoked: renewed", "-token revoke renewed", "modmirror token add renewed --read corp.example.com")
		wantLostTokens(t, rep, "deploy", "paris", "renewed")

		// An old disk has tokens that the backup has revoked.
		o = v.options()
		o.Dir, o.Replace = behind, true
		wantLostTokens(t, v.says(o))

		o = v.s.restoreOptions(backup, v.s.dir)
		o.Replace = true
		wantLostTokens(t, v.says(o, "lost CI token", "-token revoke renewed"), "deploy", "paris", "renewed")
	})
}

func TestRestoreNamesLaterPermissions(t *testing.T) {
	v := newVault(t)
	v.addToken("kept")
	v.addToken("widened")
	o := v.s.restoreOptions(v.s.backupTo("backup"), v.s.dir)
	o.Replace = true

	edit := catalog.EditCommand{
		Name: "widened", Read: []string{"corp.example.com", "lib.example.com"}, Publish: []string{"sdk.example.com"},
		At: time.Now(), By: "root",
	}
	withNode(t, v.s.dir, func(n *replicate.Node) { must(t, n.Proposer.Repeat(t.Context(), []catalog.Command{edit})) })

	rep := v.says(o, "! lost permissions", "-token edit kept", "-token revoked",
		"modmirror token edit widened --read corp.example.com,lib.example.com --publish sdk.example.com\n")
	wantLostTokens(t, rep)
}

func TestRestoreRemembersLaterZipsInTheBucket(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		v.s.addPrivate()
		v.ship()
		earlier := time.Now()
		time.Sleep(time.Minute)

		stored, storedErr := v.s.publishPrivate("v1.1.0", firstText, nil)
		trashed, trashedErr := v.s.publishPrivate("v1.2.0", firstText, nil)
		must(t, errors.Join(storedErr, trashedErr))
		remove := func(n *replicate.Node, mv module.Version) {
			_, err := n.Retention.Remove(t.Context(), artifact.Removal{Module: mv, Time: time.Now(), By: "root", Reason: "a secret"})
			must(t, err)
		}
		withNode(t, v.s.dir, func(n *replicate.Node) { remove(n, trashed.Module) })
		v.ship()

		o := v.options()
		o.At = earlier
		v.says(o, "Block clients", "modmirror import BACKUP", "-modmirror import "+v.String())

		withNode(t, o.Dir, func(n *replicate.Node) {
			remove(n, module.Version{Path: "corp.example.com/P", Version: "v1.1.0"})
			remove(n, trashed.Module)

			got, err := n.Retention.RemovedOrphans(t.Context())
			must(t, err)
			if len(got) != 2 || got[0].Ref.Digest != stored.Zip.Digest || got[1].Ref.Digest != trashed.Zip.Digest {
				t.Errorf("the zips to erase are %+v, want those of v1.1.0 and v1.2.0", got)
			}
		})
	})
}
