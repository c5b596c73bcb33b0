package backup

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// replaceKey gives the mirror a new signing key, and returns its verifier.
func (s stopped) replaceKey() string {
	t := s.t
	signer, verifier, err := note.GenerateKey(nil, "sites.example.com")
	must(t, err)

	withNode(t, s.dir, func(n *replicate.Node) {
		old, _, err := n.Catalog.Sites().SigningKey(t.Context())
		must(t, err)
		must(t, n.Sites.SetKey(t.Context(), catalog.SigningKeyCommand{
			SigningKey: catalog.SigningKey{Signer: signer, Verifier: verifier},
			Replaces:   old.Verifier, Time: time.Now(), By: "root",
		}))
	})
	return verifier
}

func (s stopped) revoke(name string) {
	withNode(s.t, s.dir, func(n *replicate.Node) {
		must(s.t, n.Tokens.RevokeToken(s.t.Context(), catalog.TokenID(name), "root"))
	})
}

// addSecrets adds the tokens "leaked" and "kept", and a signing key.
func (v vault) addSecrets() {
	v.addToken("leaked")
	v.addToken("kept")
	v.s.replaceKey()
}

// withdrawSecrets revokes "leaked", and returns the verifier of a new signing key.
func (v vault) withdrawSecrets() string {
	v.s.revoke("leaked")
	return v.s.replaceKey()
}

// wantWithdrawn restores, and checks that the result has the changes of withdrawSecrets.
func (v vault) wantWithdrawn(o RestoreOptions, wantKey string, texts ...string) {
	t := v.s.t
	t.Helper()
	v.says(o, append(texts, "-valid again: token leaked")...)

	c, err := OpenCatalog(o.Dir)
	must(t, err)
	defer c.Close()
	for err := range c.Check(t.Context(), nil) {
		t.Errorf("the restored catalog is damaged: %v", err)
	}

	tokens, tokensErr := c.Tokens(t.Context())
	key, _, keyErr := c.Sites().SigningKey(t.Context())
	must(t, errors.Join(tokensErr, keyErr))
	if len(tokens) != 1 || tokens[0].Name != "kept" {
		t.Errorf("the restored catalog has the tokens %+v, want only kept", tokens)
	}
	if key.Verifier != wantKey {
		t.Errorf("the restored catalog has the key %s, want %s", key.Verifier, wantKey)
	}
}

// snapshot returns a copy of the mirror.
func (s stopped) snapshot() stopped {
	dir := filepath.Join(s.t.TempDir(), "snapshot")
	must(s.t, os.CopyFS(dir, os.DirFS(s.dir)))
	s.dir = dir
	return s
}

func newVault(t *testing.T) vault {
	t.Parallel()
	return vault{Memory: &buckettest.Memory{}, s: newStopped(t, 1, "package m\n", "package m\n")}
}

func TestEarlierGenerationKeepsRevocationsOfLaterOnes(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.addSecrets()
		first := v.backup(Options{}).Generation
		key := v.withdrawSecrets()
		v.backup(Options{})
		v.addToken("later")
		newest := v.backup(Options{}).Generation

		o := v.options()
		o.Generation = first
		v.wantWithdrawn(o, key, "kept from generation "+newest)

		for _, name := range v.Names(generationsDir + "/" + newest) {
			v.Set(name, []byte("damaged"))
		}
		o.Dir = t.TempDir()
		v.wantWithdrawn(o, key, notChecked+"generation "+newest)
	})
}

func TestRestoreKeepsRevocationsOfGenerationWithoutManifest(t *testing.T) {
	v := newVault(t)
	v.addSecrets()
	first := v.backup(Options{}).Generation
	key := v.withdrawSecrets()
	manifest := generationFile(v.backup(Options{}).Generation, manifestName)

	v.Set(manifest, []byte("damaged"))
	o := v.options()
	o.Generation = first
	v.wantWithdrawn(o, key)

	v.Set(manifest, nil)
	v.wantWithdrawn(v.options(), key)
}

func TestRestoreWithoutLaterDataNamesWhatToRepeat(t *testing.T) {
	v := newVault(t)
	v.says(v.s.restoreOptions(v.s.backupTo("without a key"), t.TempDir()), "blocks --recheck MODULE", "-signing-key")

	v.addSecrets()
	v.says(v.s.restoreOptions(v.s.backupTo("with a key"), t.TempDir()), "modmirror signing-key --replace")
}

func TestRestoreKeepsRevocationsOfTheBucket(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		v.addSecrets()
		v.ship()
		list, err := List(t.Context(), v.options())
		must(t, err)
		nightly, earlier := v.s.backupTo("backup.tar"), list.Span.Last
		time.Sleep(time.Minute)
		v.addToken("later")
		v.ship()
		beforeRevocation := v.Names("log/")
		key := v.withdrawSecrets()
		v.ship()

		check := func() {
			t.Helper()
			o := v.options()
			o.At = earlier
			v.wantWithdrawn(o, key, "kept from "+v.String()+": token revoked: leaked")

			o = v.s.restoreOptions(nightly, t.TempDir())
			o.Reason = "the older data is wanted"
			o.OpenBucket = func(string) (bucket.Store, error) { return v.Memory, nil }
			v.wantWithdrawn(o, key)
		}
		check()

		gap := slices.DeleteFunc(beforeRevocation, func(name string) bool { return !bytes.Contains(v.Bytes(name), []byte("later")) })
		flipByte(v.Memory, gap[0])
		check()
	})
}

func TestRestoreKeepsRevocationsOfOtherData(t *testing.T) {
	start := func(t *testing.T) (v vault, o RestoreOptions, key string) {
		v = newVault(t)
		v.addSecrets()
		o = v.s.restoreOptions(v.s.backupTo("backup.tar"), v.s.dir)
		o.Replace = true
		return v, o, v.withdrawSecrets()
	}

	t.Run("a stopped node beside the restore", func(t *testing.T) {
		v, o, key := start(t)
		v.s.addLater()
		o.Dir, o.NodeDir = t.TempDir(), v.s.dir
		v.wantWithdrawn(o, key, "-! lost")
	})

	t.Run("a node that was reset", func(t *testing.T) {
		v, o, key := start(t)
		const force = true
		_, err := replicate.Reset(v.s.dir, force)
		must(t, err)
		v.wantWithdrawn(o, key, "-Delete")
	})

	t.Run("the data before an earlier restore", func(t *testing.T) {
		v, o, key := start(t)
		v.says(o)
		must(t, os.WriteFile(catalog.Path(o.Dir), []byte("damaged"), 0o600))
		v.wantWithdrawn(o, key)
	})

	t.Run("the cluster that the backup's cluster has replaced", func(t *testing.T) {
		v, o, key := start(t)
		successor := v.s
		successor.dir = t.TempDir()
		v.says(v.s.restoreOptions(o.From, successor.dir))

		o.From = successor.backupTo("successor")
		v.wantWithdrawn(o, key)
	})
}

// The first restore goes back to a time before the token was made. The second one goes forward again.
func TestRevocationOutlastsRestoreWithoutItsToken(t *testing.T) {
	v := newVault(t)
	before := v.s.backupTo("before")
	v.addSecrets()
	between := v.s.backupTo("between")
	key := v.withdrawSecrets()

	o := v.s.restoreOptions(before, v.s.dir)
	o.Replace = true
	must(t, os.RemoveAll(v.says(o).Replaced))

	o.From = between
	v.wantWithdrawn(o, key)
}

func TestRestoreRefusesOptionsWithoutMeaning(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		dir, tar := v.s.backupTo("backup"), v.s.backupTo("backup.tar")
		content, err := os.ReadFile(tar)
		must(t, err)

		generation := func(o *RestoreOptions) { o.Generation = "20270102T020756.854Z" }
		at := func(o *RestoreOptions) { o.At = time.Now() }
		identity := func(o *RestoreOptions) { o.MustDecrypt = true }
		for from, options := range map[string][]func(*RestoreOptions){
			"-":        {generation, at, identity},
			tar:        {generation, at, identity},
			dir:        {at, identity},
			v.String(): {generation, identity},
		} {
			for i, set := range options {
				o := v.s.restoreOptions(from, t.TempDir())
				o.In = bytes.NewReader(content)
				if from == v.String() {
					o.Bucket = v.Memory
				}

				set(&o)
				if _, err := Restore(t.Context(), o); !errors.Is(err, ErrUsage) {
					t.Errorf("restore from %s with option %d: got %v, want a usage error", from, i, err)
				}
			}
		}
	})
}

func TestStepsSaveLostUploads(t *testing.T) {
	start := func(t *testing.T) (v vault, o RestoreOptions, upload artifact.Manifest) {
		v = newVault(t)
		o = v.s.restoreOptions(v.s.backupTo("backup"), v.s.dir)
		o.Replace = true
		generations, err := os.ReadDir(filepath.Join(o.From, generationsDir))
		must(t, err)
		o.Generation = generations[0].Name()

		upload, err = v.s.publishPrivate("v1.1.0", firstText, &artifact.Provenance{By: "ci", Time: time.Now()})
		must(t, err)
		return v, o, upload
	}
	backUpAgain := func(v vault, to string) {
		v.s.backup(to, func(c *replicate.Catalog) (*Source, error) { return FromStopped(v.s.t.Context(), v.s.dir, c) })
	}

	t.Run("a second restore names the copy of the first", func(t *testing.T) {
		v, o, _ := start(t)
		o.Generation = ""
		first := v.says(o, namesUpload, "-Delete")

		second := v.says(o, namesUpload, "modmirror import "+first.Replaced, "Keep "+first.Replaced, "-Delete "+first.Replaced)
		wantError(t, second.Err(), "has lost 1 upload")
		if len(second.Lost) != 1 || second.Lost[0].Copy != first.Replaced {
			t.Errorf("got the lost versions %+v, want one in %s", second.Lost, first.Replaced)
		}
	})

	t.Run("going back names the old data", func(t *testing.T) {
		v, o, _ := start(t)
		must(t, v.says(o, namesUpload, "modmirror import "+filepath.Join(o.Dir, asidePrefix), "-Delete").Err())
	})

	t.Run("the newest generation replaces a damaged zip of the old data", func(t *testing.T) {
		v, o, upload := start(t)
		backUpAgain(v, o.From)
		zip := filepath.Join(o.Dir, blobFile(upload.Zip.Digest))
		must(t, errors.Join(os.Remove(zip), os.WriteFile(zip, []byte("damaged"), 0o600)))
		v.says(o, "modmirror import "+o.From+"\n", "-modmirror import "+o.Dir, "-Delete")
	})

	t.Run("unreadable old data is kept", func(t *testing.T) {
		v, o, _ := start(t)
		must(t, os.WriteFile(catalog.Path(o.Dir), []byte("damaged"), 0o600))
		v.says(o, "may have the last copy", "-Delete")
	})

	t.Run("only old data without later versions is deleted", func(t *testing.T) {
		v, o, _ := start(t)
		o.Generation = ""
		backUpAgain(v, o.From)
		same := v.s.snapshot()

		v.s.addModules(1, "package m\n", "package m\n")
		v.says(o, "its 1 later public version", "-Delete")

		o.Dir = same.dir
		v.says(o, "Delete "+same.dir, "-modmirror import")
	})

	t.Run("old data with a reset node is kept", func(t *testing.T) {
		v, o, _ := start(t)
		o.Generation = ""
		backUpAgain(v, o.From)
		must(t, os.Rename(v.s.snapshot().dir, filepath.Join(o.Dir, resetPrefix+"1")))
		v.says(o, "a node that was reset there", resetPrefix+"1", "-Delete")
	})
}

// An import reads neither a bucket nor an earlier generation.
func TestStepsRestoreGenerationThatImportCannotRead(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		o := v.options()
		o.Generation = v.backup(Options{}).Generation
		_, err := v.s.publishPrivate("v1.1.0", firstText, &artifact.Provenance{By: "ci", Time: time.Now()})
		must(t, err)

		want := " --data-dir DIR --generation " + v.backup(Options{}).Generation
		if v.to != nil {
			want += " --identity FILE"
		}
		v.says(o, want+"\n", "modmirror import DIR\n", "-test node on")
	})
}

// A restore from a bucket copies no zips, so only the data before the first restore has this one.
func TestSecondRestoreRescuesZipFromBeforeTheFirst(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		zip := v.object("m1")
		o := v.options()
		o.Dir, o.Replace = v.s.dir, true
		v.says(o)

		time.Sleep(time.Minute)
		v.Set(zip, nil)
		v.says(o, "copied from the old data: 1 blob", "-not in the bucket")
	})
}
