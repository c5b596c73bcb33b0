package backup

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
)

const (
	firstText = "package p // Monday\n"
	otherText = "package p // Tuesday\n"

	namesUpload  = "! lost upload, which must be imported or published again: corp.example.com/p@v1.1.0 h1:"
	namesFetched = "if its source has it: corp.example.com/p@v1.2.0 h1:"
	notChecked   = "not checked: the uploads and other private versions of "
)

// addLater adds the versions that the restores in this file lose: an upload, and a fetched one.
func (s stopped) addLater() {
	s.t.Helper()
	_, errUpload := s.publishPrivate("v1.1.0", firstText, &artifact.Provenance{By: "ci", Time: time.Now()})
	_, errFetch := s.publishPrivate("v1.2.0", firstText, nil)
	must(s.t, errors.Join(errUpload, errFetch))
}

func (s stopped) backupTo(name string) string {
	to := filepath.Join(s.t.TempDir(), name)
	s.backup(to, func(c *replicate.Catalog) (*Source, error) { return FromStopped(s.t.Context(), s.dir, c) })
	return to
}

// wantPinned restores, and checks that the versions of addLater are named and pinned.
func (v vault) wantPinned(o RestoreOptions, texts ...string) {
	t := v.s.t
	t.Helper()
	v.says(o, append(texts, namesUpload, namesFetched, "-corp.example.com/p@v1.0.0")...)

	restored := v.s
	restored.dir = o.Dir
	for _, version := range []string{"v1.1.0", "v1.2.0"} {
		_, err := restored.publishPrivate(version, otherText, nil)
		if !errors.Is(err, artifact.ErrPolicy) {
			t.Errorf("other content for %s: got %v, want a refusal", version, err)
		}
		if _, err := restored.publishPrivate(version, firstText, nil); err != nil {
			t.Errorf("the same content for %s: %v", version, err)
		}
	}
}

func TestRestoreOfEarlierMomentPinsLostVersions(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		v.s.addPrivate()
		v.ship()
		earlier := time.Now()
		time.Sleep(time.Minute)
		v.s.addLater()
		v.ship()

		v.says(v.options(), "-lost", "-"+notChecked)

		o := v.options()
		o.At = earlier
		v.wantPinned(o, "-"+notChecked)

		segments := v.Names("log/")
		flipByte(v.Memory, segments[len(segments)-1])
		o.Dir = t.TempDir()
		v.says(o, notChecked+v.String()+", which cannot be read")
	})
}

func TestRestoreOfBackupPinsVersionsOfItsBucket(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		v.s.addPrivate()
		from := v.s.backupTo("backup.tar")
		v.s.addLater()
		v.ship()

		o := v.s.restoreOptions(from, t.TempDir())
		v.says(o, notChecked+v.String()+", which cannot be read")

		o.Dir, o.Reason = t.TempDir(), "the older data is wanted"
		o.OpenBucket = func(string) (bucket.Store, error) { return v.Memory, nil }
		v.wantPinned(o, "-"+notChecked)
	})
}

func TestRestoreOfOlderGenerationPinsLostVersions(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.s.addPrivate()
		older := v.backup(Options{}).Generation
		v.s.addLater()
		v.backup(Options{})

		o := v.options()
		o.Generation = older
		v.wantPinned(o, notChecked+"the time after the newest backup")
	})
}

func TestRestoreOverMirrorPinsLostVersions(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T) (vault, RestoreOptions) {
		v := vault{Memory: &buckettest.Memory{}, s: newStopped(t, 1, "package m\n", "package m\n")}
		v.s.addPrivate()
		o := v.s.restoreOptions(v.s.backupTo("backup"), v.s.dir)
		o.Replace = true
		v.s.addLater()
		return v, o
	}

	t.Run("the pins outlast another restore", func(t *testing.T) {
		v, o := start(t)
		v.says(o, namesUpload, "-"+notChecked)
		if rep, err := Fsck(t.Context(), o.Dir, nil); err != nil || len(rep.Problems) > 0 {
			t.Errorf("fsck: %+v, %v", rep, err)
		}

		v.says(o, "corp.example.com/p@v1.1.0")
		_, err := v.s.publishPrivate("v1.1.0", otherText, nil)
		wantError(t, err, "had other content before this mirror was restored")
	})

	t.Run("a mirror that does not continue the backup proves nothing", func(t *testing.T) {
		v, o := start(t)
		o.Dir = newStopped(t, 1, "package m\n", "package m\n").dir
		v.says(o, notChecked+"the time after the newest backup")
	})

	t.Run("a removed upload is not to be published again", func(t *testing.T) {
		v, o := start(t)
		remove := func() {
			n, err := replicate.Open(t.Context(), replicate.Config{Dir: v.s.dir})
			must(t, err)
			_, err = n.Retention.Remove(t.Context(), artifact.Removal{
				Module: module.Version{Path: "corp.example.com/p", Version: "v1.1.0"},
				Time:   time.Now().UTC(), By: "root", Reason: "it has a password",
			})
			must(t, errors.Join(err, n.Close()))
		}

		remove()
		rep := v.says(o, "version removed: corp.example.com/p@v1.1.0", "-repeat modmirror", "-"+namesUpload, namesFetched)
		must(t, rep.Err())
	})

	t.Run("a version with two contents is named", func(t *testing.T) {
		v, o := start(t)
		second := v.s
		second.dir = t.TempDir()
		v.says(second.restoreOptions(o.From, second.dir), notChecked, "-lost")
		_, err := second.publishPrivate("v1.1.0", otherText, nil)
		must(t, err)

		o.From = second.backupTo("second")
		rep := v.says(o, "has other content for this private version, so publish a new one: corp.example.com/p@v1.1.0")
		if len(rep.Lost) != 2 || !rep.Lost[0].Changed || !strings.HasPrefix(rep.Lost[0].GoModSum, "h1:") {
			t.Errorf("got the lost versions %+v, want a changed and a missing one", rep.Lost)
		}
	})
}
