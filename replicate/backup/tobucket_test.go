package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

// vault is a bucket for the backups of a stopped mirror.
type vault struct {
	*buckettest.Memory
	s   stopped
	to  *Recipients // nil: not encrypted
	ids Identities
}

// bothKinds runs f for an unencrypted and for an encrypted backup of three modules.
func bothKinds(t *testing.T, f func(t *testing.T, v vault)) {
	t.Parallel()
	for _, kind := range []string{"plain", "encrypted"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			v := vault{Memory: &buckettest.Memory{}, s: newStopped(t, 3, "package m\n", "package m\n")}
			if kind == "encrypted" {
				public, private := keys(t)
				var errTo, errIDs error
				v.to, errTo = ParseRecipients([]string{public})
				v.ids, errIDs = ParseIdentities([]string{private})
				must(t, errors.Join(errTo, errIDs))
			}
			f(t, v)
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want one with %q", err, text)
	}
}

func (v vault) try(o Options) (Report, error) {
	t := v.s.t
	t.Helper()
	c, err := OpenCatalog(v.s.dir)
	must(t, err)
	defer c.Close()
	from, err := FromStopped(t.Context(), v.s.dir, c)
	must(t, err)
	defer from.Close()
	o.To, o.Bucket, o.Recipients = v.String(), v.Memory, v.to
	return Make(t.Context(), from, o)
}

func (v vault) backup(o Options) Report {
	v.s.t.Helper()
	rep, err := v.try(o)
	must(v.s.t, err)
	return rep
}

func (v vault) options() RestoreOptions {
	o := v.s.restoreOptions(v.String(), filepath.Join(v.s.t.TempDir(), "restored"))
	o.Bucket, o.Identities = v.Memory, v.ids
	return o
}

// restores returns the number of zips in a restore of the generation.
func (v vault) restores(generation string) int {
	t := v.s.t
	t.Helper()
	o, before := v.options(), writes(v.Memory)
	o.Generation = generation
	rep, err := Restore(t.Context(), o)
	must(t, err)
	if writes(v.Memory) != before {
		t.Error("a restore writes to the bucket")
	}
	return rep.Checked.Blobs
}

func writes(b *buckettest.Memory) int {
	return b.Requests(buckettest.Put, buckettest.Create, buckettest.Delete)
}

func cloneBucket(b *buckettest.Memory) *buckettest.Memory {
	c := &buckettest.Memory{}
	for _, name := range b.Names("") {
		c.Set(name, b.Bytes(name))
	}
	return c
}

func flipByte(b *buckettest.Memory, name string) {
	data := b.Bytes(name)
	data[len(data)/2] ^= 1
	b.Set(name, data)
}

// Backups into a bucket are incremental, and every generation that --keep leaves can be restored.
// The objects are the files of a backup directory.
func TestBackupToBucket(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		first := v.backup(Options{})
		before := writes(v.Memory)
		if again := v.backup(Options{}); first.NewBlobs != 3 || !again.Unchanged || writes(v.Memory) != before+2 {
			t.Errorf("first %+v, second %+v with %d writes; want only the lock's", first, again, writes(v.Memory)-before)
		}
		v.s.grow(300)
		second := v.backup(Options{})
		if second.NewBlobs != 5 || v.restores("") != 8 || v.restores(first.Generation) != 3 {
			t.Errorf("second generation: %+v", second)
		}
		v.s.addPrivate()
		third := v.backup(Options{Keep: 2})
		l, err := List(t.Context(), v.options())
		if err != nil || len(l.Generations) != 2 || l.Generations[0].Name != second.Generation ||
			!slices.Equal(third.Removed, []string{first.Generation}) || len(v.Names("generations/"+first.Generation)) > 0 {
			t.Errorf("--keep 2 removed %q and left %+v, %v", third.Removed, l, err)
		}
		var text strings.Builder
		if err := third.Print(&text); err != nil || !strings.Contains(text.String(), "s3://memory/test/generations/") {
			t.Errorf("report: %s, %v", &text, err)
		}

		o := v.options()
		o.From, o.Bucket = t.TempDir(), nil
		for _, name := range v.Names("") {
			file := filepath.Join(o.From, name)
			must(t, errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, v.Bytes(name), 0o600)))
		}
		if rep, err := Restore(t.Context(), o); err != nil || rep.Checked.Blobs != 9 {
			t.Errorf("restore of a download: %+v, %v", rep, err)
		}
		if found := reveals(t, o.From, "example.com/m", "corp.example.com"); v.to != nil && len(found) > 0 {
			t.Errorf("readable without the key: %q", found)
		}
	})
}

func TestBackupRefusesPrefix(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		for name, want := range map[string]string{"modmirror-continuous": "is the continuous backup",
			"photo.jpg": "is not empty", "locks/deploy.json": "is not empty"} {
			v.Set(name, []byte("x"))
			_, err := v.try(Options{})
			if wantError(t, err, want); writes(v.Memory) > 0 {
				t.Errorf("a backup writes beside %s", name)
			}
			v.Set(name, nil)
		}
		_, err := Restore(t.Context(), v.options())
		wantError(t, err, "there is no backup below this prefix")
		must(t, bucket.CheckConditional(t.Context(), v.Memory)) // as doctor does
		v.backup(Options{})

		other := v
		other.s = newStopped(t, 1, "package m\n", "package m\n")
		_, err = other.try(Options{})
		wantError(t, err, "has backups of cluster")
		if other = v; v.to != nil {
			other.to = nil
			_, err = other.try(Options{})
			wantError(t, err, "cannot hold both")
		}
		o := v.options()
		o.At = time.Now()
		_, err = Restore(t.Context(), o)
		wantError(t, err, "--at is for the continuous backup")
	})
}

// An outage may begin at any write, which may or may not take effect. A kill leaves the same state.
func TestInterruptedBackupToBucket(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.backup(Options{})
		v.s.addModules(1, "package m\n", "package m\n")
		base := v.Memory
		for step := int32(1); ; step++ {
			v.Memory = cloneBucket(base)
			var seen atomic.Int32
			v.SetFault(func(_ context.Context, op buckettest.Op, _ string) error {
				if (op == buckettest.Put || op == buckettest.Delete) && seen.Add(1) == step {
					return buckettest.ErrAnswerLost
				}
				if seen.Load() >= step {
					return buckettest.ErrDown
				}
				return nil
			})
			if _, err := v.try(Options{Keep: 1}); err == nil {
				if step < 8 {
					t.Errorf("a backup has only %d writes", step-1)
				}
				return
			}
			v.SetFault(nil)
			if zips := v.restores(""); zips < 3 {
				t.Errorf("after write %d, a restore has %d zips", step, zips)
			}
			for _, lock := range v.Names(locksDir) {
				v.Set(lock, nil)
			}
			rep := v.backup(Options{Keep: 1})
			if left := v.Names(generationsDir); v.restores("") != 4 || !slices.Equal(left, v.Names("generations/"+rep.Generation)) {
				t.Errorf("after write %d, the next backup leaves %q", step, left)
			}
		}
	})
}

// A restore refuses a lost or damaged object. The next backup replaces it.
func TestDamagedBackupInBucket(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.backup(Options{})
		base := v.Memory
		for _, prefix := range []string{"blobs/", "sumdb/", "packs/", "generations/"} {
			for _, lost := range []bool{true, false} {
				if len(base.Names(prefix)) == 0 {
					continue
				}
				v.Memory = cloneBucket(base)
				name := base.Names(prefix)[0]
				if flipByte(v.Memory, name); lost {
					v.Set(name, nil)
				}
				restored, err := Restore(t.Context(), v.options())
				if isZip := prefix == "blobs/"; (err == nil) != isZip || isZip && len(restored.Damaged) != 1 {
					t.Errorf("%s (lost: %v): %q, %v; want to go on only without a zip", name, lost, restored.Damaged, err)
				}
				if rep := v.backup(Options{Verify: !lost}); !lost && len(rep.Healed) != 1 || v.restores("") != 3 {
					t.Errorf("%s (lost: %v): %+v", name, lost, rep)
				}
			}
		}
	})
}

// A restore says so if a lost manifest makes it take an older generation.
func TestLostManifestInBucket(t *testing.T) {
	t.Parallel()
	v := vault{Memory: &buckettest.Memory{}, s: newStopped(t, 1, "package m\n", "package m\n")}
	v.backup(Options{})
	v.s.addPrivate()
	v.Set(generationFile(v.backup(Options{}).Generation, manifestName), nil)
	var log strings.Builder
	o := v.options()
	o.Log = &log
	if rep, err := Restore(t.Context(), o); err != nil || rep.Checked.Blobs != 1 || !strings.Contains(log.String(), "has no manifest.json") {
		t.Errorf("restore: %+v, %v, log %q", rep, err, &log)
	}
}

func TestSharedBucket(t *testing.T) {
	for live, want := range map[string]bool{"": false, "s3://acme": true, "s3://acme/prod": true, "s3://acme2/copy": false} {
		if got := sharedBucketWarning("s3://acme/copy", live); (got != "") != want {
			t.Errorf("sharedBucket with %q = %q", live, got)
		}
	}
}

// A backup fails if the bucket only pretends to work, and takes no such fault for damage.
func TestBackupToLyingBucket(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		first := v.backup(Options{})
		v.s.addModules(1, "package m\n", "package m\n")
		base := v.Memory
		for _, tt := range []struct {
			op    buckettest.Op
			fault error
			want  string
		}{
			{buckettest.Put, buckettest.ErrIgnored, "does not return it"},
			{buckettest.Put, buckettest.ErrDenied, "access denied"},
			{buckettest.Get, buckettest.ErrOtherBytes, "does not return it"},
			{buckettest.Get, buckettest.ErrDown, "the bucket is down"},
			{buckettest.Delete, buckettest.ErrIgnored, "but still has it"},
		} {
			v.Memory = cloneBucket(base)
			v.SetFault(func(_ context.Context, op buckettest.Op, name string) error {
				isOld := base.Bytes(name) != nil
				if op != tt.op || !strings.Contains(name, "/") || strings.HasPrefix(name, locksDir) ||
					tt.fault == buckettest.ErrOtherBytes && isOld || tt.fault == buckettest.ErrDown && !isOld ||
					op == buckettest.Get && strings.HasSuffix(name, manifestName) {
					return nil
				}
				return tt.fault
			})
			_, err := v.try(Options{Keep: 1, Verify: true})
			wantError(t, err, tt.want)
			v.SetFault(nil)
			if tt.op != buckettest.Delete && v.restores(first.Generation) != 3 {
				t.Errorf("%s with %v harms the first generation", tt.op, tt.fault)
			}
			if v.backup(Options{Keep: 1}); v.restores("") != 4 {
				t.Errorf("the backup after %s with %v is incomplete", tt.op, tt.fault)
			}
		}
	})
}

// No name from a listing or from the index leads out of the prefix.
func TestNamesThatLeaveThePrefix(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.backup(Options{})
		for _, name := range []string{"packs/../../x.tar.age", `packs/..\..\x.tar.age`, "generations/../catalog.db",
			"generations/../manifest.json", "locks/../../x", "blobs/../../x", "sumdb/../../tile/8/0/000"} {
			v.Set(name, []byte("foreign"))
		}
		v.SetFault(func(_ context.Context, op buckettest.Op, name string) error {
			if strings.Contains(name, "..") {
				t.Errorf("%s %s", op, name)
			}
			return nil
		})
		v.s.addModules(1, "package m\n", "package m\n")
		if v.backup(Options{Keep: 1, Verify: true}); v.restores("") != 4 {
			t.Error("the backup is incomplete")
		}
		if v.to != nil {
			v.Set(indexName, []byte(strings.Replace(string(v.Bytes(indexName)), `"name":"`, `"name":"../../`, 1)))
			_, err := Restore(t.Context(), v.options())
			wantError(t, err, "is not the name of a file in a backup")
		}
	})
}

// An outage ends a restore, and is not called damage. The next restore completes it.
func TestOutageDuringRestore(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.backup(Options{})
		o := v.options()
		v.SetFault(failBelow("sumdb/", "packs/"))
		if _, err := Restore(t.Context(), o); !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, artifact.ErrVerification) {
			t.Errorf("restore in an outage: %v", err)
		}
		v.SetFault(failBelow("blobs/sha256/")) // the first attempt has copied these
		if rep, err := Restore(t.Context(), o); err != nil || rep.Checked.Blobs != 3 {
			t.Errorf("second restore: %+v, %v", rep, err)
		}
	})
}

func failBelow(prefixes ...string) buckettest.Fault {
	return func(_ context.Context, _ buckettest.Op, name string) error {
		if slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name, p) }) {
			return buckettest.ErrDown
		}
		return nil
	}
}

func TestBucketLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{Unconditional: true}
		nothing := func(context.Context, *bucketLock) error { return nil }
		must(t, withLock(t.Context(), b, func(ctx context.Context, _ *bucketLock) error {
			time.Sleep(time.Hour)
			wantError(t, withLock(t.Context(), b, nothing), "another backup uses")
			return ctx.Err()
		}))

		killed, foreign := "locks/"+rand.Text(), "locks/deploy.json"
		b.Set(killed, []byte("x"))
		b.Set(foreign, []byte("x"))
		wantError(t, withLock(t.Context(), b, nothing), "try again in 5m0s, when its lock "+killed)
		time.Sleep(lockExpiry)
		if must(t, withLock(t.Context(), b, nothing)); !slices.Equal(b.Names(""), []string{foreign}) {
			t.Errorf("left %q", b.Names(""))
		}

		err := withLock(t.Context(), b, func(ctx context.Context, l *bucketLock) error {
			b.Set(l.name, nil) // as another backup does after a pause of this one
			d := bucketDir{store: b, lock: l}
			if d.replace(ctx, indexName, []byte("x")) == nil || d.remove(ctx, indexName) == nil {
				t.Error("a backup writes without its lock")
			}
			<-ctx.Done()
			return ctx.Err()
		})
		wantError(t, err, "lost its lock")

		began := time.Now()
		err = withLock(t.Context(), b, func(ctx context.Context, _ *bucketLock) error {
			b.Fail(buckettest.ErrDown)
			<-ctx.Done()
			return ctx.Err()
		})
		if wantError(t, err, "lost its lock"); time.Since(began) >= lockExpiry {
			t.Error("a backup runs on after its lock has expired")
		}
	})
}

// A cluster with a bucket may have zips on no node. They come from the bucket through a running
// node, and are no damage. The backup of a stopped node says what to do.
func TestBackupOfCachingNode(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		c, err := OpenCatalog(v.s.dir)
		must(t, err)
		defer c.Close()
		must(t, os.RemoveAll(filepath.Join(v.s.dir, "blobs", "sha256")))
		absent := func(artifact.Ref) (io.Reader, error) { return nil, fs.ErrNotExist }
		from, err := FromRunning("A", []Node{fakeNode{name: "a", c: c, db: v.s.db, wrong: absent, bucket: v.Memory}}, v.s.dir)
		must(t, err)
		defer from.Close()
		if rep, err := Make(t.Context(), from, Options{To: t.TempDir()}); err != nil || rep.NewBlobs != 3 || len(rep.Healed) > 0 {
			t.Errorf("backup of a running node: %+v, %v", rep, err)
		}
		from, err = FromStopped(t.Context(), v.s.dir, c)
		must(t, err)
		defer from.Close()
		_, err = Make(t.Context(), from, Options{To: t.TempDir()})
		wantError(t, err, "may be only in s3://memory/test: start the node with --bucket")
	})
}

func TestBackupReplacesArchivedBlob(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.backup(Options{})
		blobs := v.Names(bucket.Blobs)
		for _, name := range blobs {
			v.Archive(name)
		}

		v.backup(Options{})
		v.restores("")
	})
}

func TestBackupNamesArchivedFilesThatItCannotReplace(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.KeepsArchived = true
		first := v.backup(Options{})
		for _, name := range v.Names(generationsDir) {
			if !strings.HasSuffix(name, manifestName) {
				v.Archive(name)
			}
		}
		second := v.backup(Options{})
		if second.Unchanged {
			t.Fatalf("with an archived catalog: got %+v, want a new generation", second)
		}
		wantOnlyOlderArchived(t, second, first.Generation)
		v.restores("")

		needed := slices.Concat(v.Names(blobsDir), v.Names("sumdb/"), v.Names(packsDir), v.Names(markerName))
		for _, name := range needed {
			v.Archive(name)
		}
		before := v.Names("")
		rep := v.backup(Options{Keep: 1})
		for _, name := range needed {
			if !strings.Contains(strings.Join(rep.Archived, " "), name) {
				t.Errorf("the report names %q, want %s too", rep.Archived, name)
			}
		}
		if after := v.Names(""); rep.NewBlobs > 0 || !slices.Equal(after, before) {
			t.Errorf("got %d new blobs and the files %q, want none and %q", rep.NewBlobs, after, before)
		}
		if _, err := Restore(t.Context(), v.options()); !errors.Is(err, bucket.ErrArchived) {
			t.Errorf("Restore = %v, want ErrArchived", err)
		}

		for _, name := range needed {
			v.Set(name, v.Bytes(name))
		}
		if rep := v.backup(Options{Keep: 1}); len(rep.Archived) > 0 || len(rep.Removed) != 1 {
			t.Errorf("after the rehydration: got %+v, want a complete backup that removes one generation", rep)
		}
		v.restores("")
	})
}
