package backup

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/store"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// withContinuous runs f in simulated time, with the continuous backup of three modules.
func withContinuous(t *testing.T, f func(t *testing.T, v vault)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := vault{Memory: &buckettest.Memory{}, s: newStopped(t, 3, "package m\n", "package m\n")}
		v.ship()
		f(t, v)
	})
}

// withNode opens the node in dir for the time of f.
func withNode(t *testing.T, dir string, f func(n *replicate.Node)) {
	t.Helper()
	n, err := replicate.Open(t.Context(), replicate.Config{Dir: dir})
	must(t, err)
	defer func() { must(t, n.Close()) }()
	f(n)
}

// ship runs the mirror until the bucket is up to date.
func (v vault) ship() {
	t := v.s.t
	withNode(t, v.s.dir, func(n *replicate.Node) {
		blobs, err := store.Open(v.s.dir)
		must(t, err)
		defer blobs.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		continuous.NewWriter(continuous.Config{
			Cluster: continuous.Cluster{Replica: n, Sync: func(context.Context) error { return nil }},
			Bucket:  v.Memory, Keep: 24 * time.Hour, Blobs: blobs,
			Space: disk.NewSpace("", nil, nil), // cannot be measured, so it is never full
			Log:   slog.New(slog.DiscardHandler),
		}).Run(ctx)
	})
}

func (v vault) addToken(name string) catalog.Token {
	token := catalog.Token{Name: name, Read: []string{"corp.example.com"}, Created: time.Now(), By: "root"}
	token.NewSecret()
	withNode(v.s.t, v.s.dir, func(n *replicate.Node) { must(v.s.t, n.Tokens.AddToken(v.s.t.Context(), token)) })
	return token
}

// object returns the name of the zip of example.com/NAME.
func (v vault) object(name string) (object string) {
	withNode(v.s.t, v.s.dir, func(n *replicate.Node) {
		m, err := n.Catalog.Manifest(v.s.t.Context(), module.Version{Path: "example.com/" + name, Version: "v1.0.0"})
		must(v.s.t, err)
		object = bucket.BlobName(m.Zip.Digest)
	})
	return object
}

// says restores, and checks the printed report. A text that begins with - must be absent.
func (v vault) says(o RestoreOptions, texts ...string) RestoreReport {
	t := v.s.t
	t.Helper()
	before := writes(v.Memory)
	rep, err := Restore(t.Context(), o)
	must(t, err)
	var out strings.Builder
	must(t, rep.Print(&out))
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "-"); strings.Contains(out.String(), text) == absent {
			t.Errorf("report has %q: %v\n%s", text, absent, &out)
		}
	}
	if writes(v.Memory) != before {
		t.Error("a restore writes to the bucket")
	}
	return rep
}

func TestRestoreMoments(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		leaked := v.addToken("leaked")
		v.addToken("kept")
		v.ship()
		dropped, removed, earlier := v.object("m0"), v.object("m1"), time.Now()
		time.Sleep(time.Minute)
		v.s.shrink()
		withNode(t, v.s.dir, func(n *replicate.Node) {
			must(t, n.Tokens.RevokeToken(t.Context(), leaked.ID(), "root"))
			must(t, n.Policies.Apply(t.Context(), catalog.PolicyCommand{Version: 1, By: "root", Text: "deny: []\n"}))
		})
		v.ship()
		v.Set("trash"+strings.TrimPrefix(dropped, "blobs"), v.Bytes(dropped))
		v.Set(dropped, nil)
		v.Set(removed, nil)

		o := v.options()
		v.says(o, "its last restore point", "3 proven records", "lists 1; 0 not confirmed", " --bucket s3://memory/test", "-!", "-repeat")
		if zips, _ := filepath.Glob(filepath.Join(o.Dir, "blobs/sha256/*/*")); len(zips) > 0 {
			t.Errorf("the restore copies %q", zips)
		}
		withNode(t, o.Dir, func(n *replicate.Node) {
			tokens, errTokens := n.Catalog.Tokens(t.Context())
			removals, errRemovals := n.Catalog.Retention().Removals(t.Context())
			policy, errPolicy := n.Catalog.Policies().Policy(t.Context(), 0)
			must(t, errors.Join(errTokens, errRemovals, errPolicy))
			if len(tokens) != 1 || tokens[0].Name != "kept" || len(removals) != 1 || policy.Version != 1 {
				t.Errorf("restored: %+v, %+v, %+v", tokens, removals, policy)
			}
		})

		o = v.options()
		o.At = earlier
		v.says(o, "are left out", "token revoked: leaked", "-token kept", "policy 1",
			"repeat modmirror remove example.com/m1@v1.0.0", "trash: 1 blob", "-not in the bucket",
			"erased after this restore point, so it must come from its upstream again: zip of example.com/m1@v1.0.0")
		if _, err := Drill(t.Context(), o, t.TempDir(), noMirror); !errors.Is(err, errNoMirror) {
			t.Errorf("drill of the earlier moment: %v", err)
		}

		l, err := List(t.Context(), o)
		must(t, err)
		o.Dir, o.At = t.TempDir(), l.Span.First.Truncate(time.Second)
		v.says(o, "are left out")
		o.Dir, o.At = t.TempDir(), l.Span.First.Add(-time.Hour)
		_, err = Restore(t.Context(), o)
		wantError(t, err, "its first restore point is")

		// If the later segments are damaged, the earlier moment is the way out.
		segments := v.Names("log/")
		flipByte(v.Memory, segments[len(segments)-1])
		_, err = Restore(t.Context(), v.options())
		wantError(t, err, "the last restore point before the damage")
		o.Dir, o.At = t.TempDir(), earlier
		v.says(o, "which cannot be listed", "valid again: token kept", "repeat the revocations")
	})
}

// A revocation may never have reached the bucket, so a restore must not claim to have all of them.
func TestRevocationThatTheBucketLacks(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		token := v.addToken("leaked")
		v.ship()
		o := v.options()
		v.says(o, "make its later revocations, removals and policy changes again", "-token leaked")

		// The restored cluster has another id, and does not get to write to the bucket.
		withNode(t, o.Dir, func(n *replicate.Node) { must(t, n.Tokens.RevokeToken(t.Context(), token.ID(), "root")) })
		o.Replace = true
		v.says(o, "kept from the old data: token revoked: leaked", "-valid again")
	})
}

var errNoMirror = errors.New("the drill has come as far as its mirror")

func noMirror(context.Context, string) (string, func() error, error) { return "", nil, errNoMirror }

// A restore reports the objects that the bucket lacks, and a drill fails for them.
func TestIncompleteContinuousBackup(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		tile, zip := v.Names("sumdb/")[0], v.object("m1")
		narrow := v.Bytes(tile)
		v.s.addModules(2, "package m\n", "package m\n")
		v.ship()
		base := v.Memory
		for _, tt := range []struct {
			damage        func()
			report, drill string
		}{
			{func() {}, "-!", errNoMirror.Error()},
			{func() { v.Set(zip, nil) }, "not in the bucket, so it must come from its upstream again: zip of example.com/m1", "it lacks 1 blob"},
			{func() { v.Archive(zip) }, "instant access: zip of example.com/m1", "1 blob in an archive tier"},
			{func() { flipByte(v.Memory, zip) }, "-!", "it is damaged"},
			{func() { v.Set(tile, nil) }, "lookups of 5 records can fail", "it lacks tiles"},
			{func() { flipByte(v.Memory, tile) }, "the bucket lacks tiles", "it lacks tiles"},
			{func() { v.Set(tile, narrow) }, "the bucket lacks tiles", "it lacks tiles"},
		} {
			v.Memory = cloneBucket(base)
			tt.damage()
			o := v.options()
			v.says(o, tt.report)
			if got, _ := os.ReadFile(filepath.Join(o.Dir, tile)); len(v.Bytes(tile)) == len(narrow) && string(got) != string(narrow) {
				t.Error("the tiles of the older head are not restored")
			}
			_, err := Drill(t.Context(), o, t.TempDir(), noMirror)
			if wantError(t, err, tt.drill); writes(v.Memory) > 0 {
				t.Error("a drill writes to the bucket")
			}
		}

		v.Memory = cloneBucket(base)
		v.Set(zip, nil)
		time.AfterFunc(drillPause+time.Second, func() { v.Set(zip, base.Bytes(zip)) })
		_, err := Drill(t.Context(), v.options(), t.TempDir(), noMirror) // it waits for an upload in progress
		wantError(t, err, errNoMirror.Error())
	})
}

// A removal can reach the bucket after the drill has read the catalog. It excuses only its own zip.
func TestRemovalDuringDrill(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		removed, kept, earlier := v.object("m1"), v.object("m2"), time.Now()
		time.Sleep(time.Minute)
		v.addToken("later") // so that a drill with --at already has a later catalog
		v.ship()
		before := cloneBucket(v.Memory)
		v.s.shrink()
		v.ship()
		after := v.Memory

		drill := func(at time.Time, missing ...string) (DrillReport, error) {
			v.Memory = cloneBucket(before)
			for _, zip := range missing {
				v.Set(zip, nil)
			}
			time.AfterFunc(time.Second, func() {
				for _, name := range append(after.Names("catalog/"), after.Names("log/")...) {
					v.Set(name, after.Bytes(name))
				}
			})

			o := v.options()
			o.At = at
			return Drill(t.Context(), o, t.TempDir(), noMirror)
		}

		for _, at := range []time.Time{{}, earlier} {
			rep, err := drill(at, removed)
			if !errors.Is(err, errNoMirror) {
				t.Fatalf("drill at %v: %v", at, err)
			}
			if got := rep.Restore.Continuous; len(got.Erased) != 1 || !got.Span.Last.After(got.Moment) {
				t.Errorf("drill at %v: got %+v, want one erased zip and a later restore point", at, got)
			}

			_, err = drill(at, removed, kept)
			wantError(t, err, "it lacks 1 blob, the first is the zip of example.com/m2")
		}

		segments := after.Names("log/")
		flipByte(after, segments[len(segments)-1])
		_, err := drill(time.Time{}, removed)
		wantError(t, err, "the last restore point before the damage")
	})
}

// A drill fails for a backup that has stopped, and not for that of an idle cluster.
func TestDrillOfStoppedBackup(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		drill := func(at time.Time) error {
			o := v.options()
			o.At = at
			_, err := Drill(t.Context(), o, t.TempDir(), noMirror)
			return err
		}
		time.Sleep(72 * time.Hour)
		wantError(t, drill(time.Time{}), "the backup has stopped")
		wantError(t, drill(time.Now()), errNoMirror.Error())
		v.says(v.options(), "its last restore point")
		v.ship() // nothing was committed meanwhile
		wantError(t, drill(time.Time{}), errNoMirror.Error())
	})
}

// The data in the bucket is intact, but a cluster that runs is not in it.
func TestDrillOfDisplacedCluster(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		var queryErr error
		drill := func(running ...Running) error {
			o := v.options()
			o.Running = func(context.Context) ([]Running, error) { return running, queryErr }
			_, err := Drill(t.Context(), o, t.TempDir(), noMirror)
			return err
		}
		var cluster string
		withNode(t, v.s.dir, func(n *replicate.Node) { cluster = n.Cluster() })

		wantError(t, drill(Running{Cluster: cluster, Bucket: v.String()}, Running{Cluster: "trial", Bucket: v.String()}), errNoMirror.Error())
		wantError(t, drill(Running{Cluster: "other", Bucket: "s3://other"}), errNoMirror.Error())
		wantError(t, drill(Running{Cluster: "production", Bucket: v.String()}), "not of the running cluster production")
		wantError(t, drill(Running{Cluster: cluster, Bucket: v.String(), Fenced: true}), "no longer writes this backup")
		wantError(t, drill(Running{Cluster: cluster, Bucket: v.String(), Problems: []string{"behind"}}), "may lose changes")

		// A node that cannot be queried matters unless another one confirms the backup.
		queryErr = errors.New("permission denied")
		wantError(t, drill(), "cannot compare it with the running cluster: permission denied")
		wantError(t, drill(Running{Cluster: cluster, Bucket: v.String()}), errNoMirror.Error())
		queryErr = nil

		v.Set("log/displaced-production", []byte("this cluster runs\n"))
		wantError(t, drill(), "not of the running cluster production")
		time.Sleep(time.Hour)
		wantError(t, drill(), errNoMirror.Error())
	})
}

// A restore from a continuous backup has the checks of every restore, and resumes after an outage.
func TestContinuousRestoreChecks(t *testing.T) {
	withContinuous(t, func(t *testing.T, v vault) {
		o := v.options()
		o.Databases = nil
		_, err := Restore(t.Context(), o)
		wantError(t, err, "but --sumdb does not")

		o = v.options()
		for _, prefix := range []string{"catalog/", "sumdb/", "blobs/"} {
			v.SetFault(failBelow(prefix))
			if _, err := Restore(t.Context(), o); !errors.Is(err, artifact.ErrUnavailable) {
				t.Errorf("outage at %s: %v", prefix, err)
			}
		}
		if n, err := replicate.Open(t.Context(), replicate.Config{Dir: o.Dir}); err == nil {
			t.Error("a node starts on a partial restore")
			must(t, n.Close())
		}
		v.SetFault(failBelow("sumdb/")) // the last attempt has copied the tiles
		v.says(o, "-!")
		v.SetFault(nil)

		// The mirror has changes that never reached the bucket.
		token := v.addToken("leaked")
		v.ship()
		v.s.grow(20)
		zip := v.object("m1")
		v.Set(zip, nil)
		withNode(t, v.s.dir, func(n *replicate.Node) { must(t, n.Tokens.RevokeToken(t.Context(), token.ID(), "root")) })
		o.Dir, o.Replace = v.s.dir, true
		must(t, os.RemoveAll(filepath.Join(o.Dir, "sumdb"))) // so its newer head cannot be kept
		v.says(o, "rolled back", "token revoked: leaked", "the old data is now in",
			"copied from the old data: 1 blob", "-not in the bucket")
		_, err = os.Stat(filepath.Join(o.Dir, zip))
		must(t, err)
	})
}

// The bucket may have been down for days, so only a comparison can tell which data is newer.
func TestLiveBucketIsComparedFirst(t *testing.T) {
	var out strings.Builder
	PrintLiveBucket(&out, "s3://acme/prod")
	if _, first, _ := strings.Cut(out.String(), "modmirror "); !strings.HasPrefix(first, "status") {
		t.Errorf("the first remedy is not the status: %s", &out)
	}
}

// A mirror that has started empty is no successor of the cluster in its old backup.
func TestDrillWarnsOfAnotherCluster(t *testing.T) {
	d := &drill{restore: &restore{}}
	d.restore.Running = func(context.Context) ([]Running, error) { return []Running{{Cluster: "empty"}}, nil }
	d.report.Restore.Manifest.Point.Cluster = "lost"

	err := d.checkCurrent(t.Context(), nil)
	if got := strings.Join(d.report.Warnings, "\n"); err != nil || !strings.Contains(got, "runs cluster empty") {
		t.Errorf("checkCurrent() = %v, with the warnings %q", err, got)
	}
}
