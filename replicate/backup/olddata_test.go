package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// restrictedMirror is a stopped mirror that has made one change of each kind since its backup.
type restrictedMirror struct {
	vault
	replace    RestoreOptions
	oldCatalog []byte // from the time of the backup
}

func newRestrictedMirror(t *testing.T) restrictedMirror {
	t.Parallel()
	v := vault{Memory: &buckettest.Memory{}, s: newStopped(t, 3, "package m\n", "package m\n")}
	leaked := v.addToken("leaked")
	v.addToken("kept")

	m := restrictedMirror{vault: v, replace: v.s.restoreOptions(v.s.backupTo("backup"), v.s.dir)}
	m.replace.Replace = true
	var err error
	m.oldCatalog, err = os.ReadFile(catalog.Path(v.s.dir))
	must(t, err)

	signer, verifier, err := note.GenerateKey(nil, "sites.example.com")
	must(t, err)
	ctx, now := t.Context(), time.Now().UTC()
	withNode(t, v.s.dir, func(n *replicate.Node) {
		_, removeErr := n.Retention.Remove(ctx, artifact.Removal{Module: publicVersion("m1"), Time: now, By: "root", Reason: "bad"})
		key := catalog.SigningKey{Signer: signer, Verifier: verifier}
		must(t, errors.Join(removeErr,
			n.Tokens.RevokeToken(ctx, leaked.ID(), "root"),
			n.Blocks.Block(ctx, artifact.Block{Module: publicVersion("m2"), Time: now, Source: "upstream", Reason: "malware"}),
			n.Policies.Apply(ctx, catalog.PolicyCommand{Version: 1, By: "root", Text: "rules: []\n"}),
			n.Sites.SetKey(ctx, catalog.SigningKeyCommand{SigningKey: key, Time: now, By: "root"})))
	})
	return m
}

func publicVersion(name string) module.Version {
	return module.Version{Path: "example.com/" + name, Version: "v1.0.0"}
}

// wantRestrictions checks the catalog before any node has run on it.
func (m restrictedMirror) wantRestrictions(want bool) {
	m.s.t.Helper()
	m.wantChanges(m.s.dir, want, want)
}

// wantChanges checks whether the catalog in dir has the revocation and the key, and the other rules.
func (m restrictedMirror) wantChanges(dir string, wantRevocations, wantRules bool) {
	t := m.s.t
	t.Helper()
	if rep, err := Fsck(t.Context(), dir, nil); err != nil || len(rep.Problems) > 0 {
		t.Errorf("fsck: %+v, %v", rep, err)
	}

	c, err := OpenCatalog(dir)
	must(t, err)
	defer c.Close()
	tokens, tokensErr := c.Tokens(t.Context())
	rules, _, rulesErr := c.Sites().Decisions(t.Context())
	key, _, keyErr := c.Sites().SigningKey(t.Context())
	must(t, errors.Join(tokensErr, rulesErr, keyErr))

	for change, got := range map[string]bool{
		"revocation":  len(tokens) == 1 && tokens[0].Name == "kept",
		"removal":     len(rules.Removals) == 1,
		"block":       len(rules.Blocks) == 1,
		"policy":      rules.Policy.Text == "rules: []\n",
		"signing key": key.Verifier != "",
	} {
		want := wantRules
		if change == "revocation" || change == "signing key" {
			want = wantRevocations
		}
		if got != want {
			t.Errorf("the restored catalog has the %s: %v, want %v", change, got, want)
		}
	}
}

func TestRestoreRepeatsRestrictionsOfOldData(t *testing.T) {
	t.Run("also in a second restore", func(t *testing.T) {
		m := newRestrictedMirror(t)
		m.says(m.replace, "token revoked: leaked", "version removed: example.com/m1@v1.0.0", "policy 1",
			"version blocked: example.com/m2@v1.0.0", "-valid again", "-!")
		m.wantRestrictions(true)

		m.says(m.replace, "token revoked: leaked")
		m.wantRestrictions(true)
	})

	t.Run("if only the Raft log has them", func(t *testing.T) {
		m := newRestrictedMirror(t)
		must(t, os.WriteFile(catalog.Path(m.s.dir), m.oldCatalog, 0o600))
		m.says(m.replace, "token revoked: leaked")
		m.wantRestrictions(true)
	})

	t.Run("if the Raft log is damaged", func(t *testing.T) {
		m := newRestrictedMirror(t)
		must(t, os.WriteFile(filepath.Join(m.s.dir, "raft", "raft.db"), []byte("damaged"), 0o600))
		m.says(m.replace, "cannot be read completely: its last changes", "valid again: token kept")
		m.wantRestrictions(true)
	})

	t.Run("not if the catalog is damaged", func(t *testing.T) {
		m := newRestrictedMirror(t)
		must(t, os.WriteFile(catalog.Path(m.s.dir), []byte("damaged"), 0o600))
		m.says(m.replace, "cannot be read completely: its catalog", "valid again: token leaked",
			"repeat the removals and policy changes")
		m.wantRestrictions(false)
	})

	t.Run("only revocation and key if the operator goes back", func(t *testing.T) {
		m := newRestrictedMirror(t)
		generations, err := os.ReadDir(filepath.Join(m.replace.From, "generations"))
		must(t, err)
		m.replace.Generation = generations[0].Name()
		for range 2 {
			m.says(m.replace, "kept from the old data: token revoked: leaked", "kept from the old data: the signing key",
				"repeat modmirror remove example.com/m1", "policy 1 of the replaced mirror", "blocks --recheck example.com/m2")
			m.wantChanges(m.s.dir, true, false)
		}
	})

	t.Run("not those of another mirror", func(t *testing.T) {
		m := newRestrictedMirror(t)
		other := newStopped(t, 1, "package m\n", "package m\n")
		m.replace = other.restoreOptions(other.backupTo("other"), m.s.dir)
		m.replace.Replace, m.replace.Reason = true, "another mirror"
		m.says(m.replace, "-kept from")
		m.wantRestrictions(false)
	})

	t.Run("not a removal that the backup has undone", func(t *testing.T) {
		m := newRestrictedMirror(t)
		behind := filepath.Join(t.TempDir(), "behind")
		must(t, os.CopyFS(behind, os.DirFS(m.s.dir)))
		withNode(t, m.s.dir, func(n *replicate.Node) {
			undo := artifact.Removal{Module: publicVersion("m1"), Time: time.Now().UTC(), By: "root", Reason: "a mistake"}
			must(t, n.Retention.Undo(t.Context(), undo))
		})

		m.replace.From, m.replace.Dir = m.s.backupTo("later"), behind
		m.says(m.replace, "-kept from", "-repeat modmirror remove")
	})
}

// A leader's clock was ahead, so both policies get the same time. The restore's clock is ahead too.
func TestWrongClockHidesNoChangeOfOldData(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		const year = 365 * 24 * time.Hour
		ctx, now := t.Context(), time.Now()
		token := catalog.Token{Name: "leaked", Read: []string{"*"}, Created: now, Expires: now.Add(year / 2), By: "root"}
		token.NewSecret()
		ahead := catalog.ClockCommand{At: now.Add(time.Hour).UnixMicro()}
		must(t, catalog.Repeat(catalog.Path(v.s.dir), []catalog.Command{ahead}, now, time.Time{}))
		withNode(t, v.s.dir, func(n *replicate.Node) {
			must(t, n.Tokens.AddToken(ctx, token))
			must(t, n.Policies.Apply(ctx, catalog.PolicyCommand{Version: 1, By: "root", Text: "rules: []\n"}))
		})
		o := v.s.restoreOptions(v.s.backupTo("backup"), v.s.dir)
		o.Replace = true

		withNode(t, v.s.dir, func(n *replicate.Node) {
			must(t, n.Policies.Apply(ctx, catalog.PolicyCommand{Version: 2, By: "root", Text: "contact: a\n"}))
			must(t, n.Tokens.RevokeToken(ctx, token.ID(), "root"))
		})
		time.Sleep(year)
		v.says(o, "token revoked: leaked", "kept from the old data: policy 2")

		c, err := OpenCatalog(v.s.dir)
		must(t, err)
		defer c.Close()
		if tokens, err := c.Tokens(ctx); err != nil || len(tokens) > 0 {
			t.Errorf("the restored catalog has the tokens %+v, %v; want none", tokens, err)
		}
	})
}

func TestRestoreKeepsLedgerOfOldData(t *testing.T) {
	m := newRestrictedMirror(t)
	rows := filepath.Join(m.s.dir, ledgerDir, "edge-61", "rows")
	must(t, errors.Join(os.MkdirAll(filepath.Dir(rows), 0o700), os.WriteFile(rows, []byte("a row"), 0o600)))

	m.says(m.replace)
	if got, err := os.ReadFile(rows); string(got) != "a row" {
		t.Errorf("the ledger has %q, %v", got, err)
	}
}

func TestRestoreMovesNoFilesOfAnotherProgram(t *testing.T) {
	m := newRestrictedMirror(t)
	m.replace.Dir = t.TempDir()
	must(t, os.Mkdir(filepath.Join(m.replace.Dir, "postgresql"), 0o700))
	_, err := Restore(t.Context(), m.replace)
	wantError(t, err, "other files than those of a mirror")
}

func TestRestoreReusesNoAuditNumber(t *testing.T) {
	m := newRestrictedMirror(t)
	entriesAfter := func(dir string, cursor int64) []catalog.Audit {
		c, err := OpenCatalog(dir)
		must(t, err)
		defer c.Close()
		entries, err := c.SearchAudits(t.Context(), catalog.AuditFilter{After: cursor, Forward: true})
		must(t, err)
		return entries
	}

	exported := entriesAfter(m.s.dir, 0)
	for range 2 { // the old data is not at hand
		m.replace.Dir = t.TempDir()
		m.says(m.replace)
		exported = entriesAfter(m.replace.Dir, exported[len(exported)-1].Number)
		if len(exported) != 1 || exported[0].Action != catalog.ActionRestore {
			t.Fatalf("the export gets %+v, want the restore", exported)
		}
	}
}

func TestRestoreReportsLostUploads(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		v.s.addPrivate()
		v.ship()
		earlier := time.Now()
		time.Sleep(time.Minute)
		upload, err := v.s.publishPrivate("v1.1.0", firstText, &artifact.Provenance{By: "ci", Time: time.Now()})
		must(t, err)
		v.ship()

		// The other versions can be fetched again.
		for _, name := range v.Names("blobs/") {
			if name != bucket.BlobName(upload.Zip.Digest) {
				v.Set(name, nil)
			}
		}
		must(t, v.says(v.options(), "not in the bucket").Err())

		v.Set(bucket.BlobName(upload.Zip.Digest), nil)
		rep := v.says(v.options())
		wantError(t, rep.Err(), "The rest is restored")
		if !slices.Equal(rep.LostUploads, []string{upload.Module.String()}) {
			t.Errorf("the lost uploads are %q", rep.LostUploads)
		}

		o := v.options()
		o.At = earlier
		must(t, v.says(o, namesUpload).Err())
	})
}

// A bucket may have an earlier policy than the old data, and the node compares them by their times.
func TestRepeatedPolicyKeepsItsTime(t *testing.T) {
	m := newRestrictedMirror(t)
	policyTime := func() (at time.Time) {
		withNode(t, m.s.dir, func(n *replicate.Node) {
			p, err := n.Policies.Policy(t.Context(), latestPolicy)
			must(t, err)
			at = p.Time
		})
		return at
	}

	want := policyTime()
	m.says(m.replace)
	if got := policyTime(); got.Before(want) {
		t.Errorf("the policy is from %v, want %v", got, want)
	}
}
