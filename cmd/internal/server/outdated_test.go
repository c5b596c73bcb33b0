//go:build long

package server

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
)

func addToken(n *simNode, name string) (secret string, err error) {
	token := catalog.Token{Name: name, Created: time.Now(), By: "operator"}
	secret = token.NewSecret()
	l := n.serving()
	return secret, l.n.replica.Tokens.AddToken(l.ctx, token)
}

func (f *forkSite) applyPolicy(n *simNode) {
	l := n.serving()
	time.Sleep(time.Second) // a recovery takes no simulated time
	f.must(l.n.replica.Policies.Apply(l.ctx, catalog.PolicyCommand{Version: 1, By: "operator", Text: "deny: []\n"}))
}

// wantOutdated checks that a node is out of service, and that its first remedy begins with command.
func (f *forkSite) wantOutdated(n *simNode, command string) {
	f.t.Helper()
	l := n.serving()
	for _, path := range []string{"/readyz", harness.ArtifactPath(f.newVersions()[1], artifact.Zip)} {
		if a, _ := l.ask(path); a.status != http.StatusServiceUnavailable || !strings.Contains(a.reason(), "outdated") {
			f.t.Errorf("%s, %s: got %d %q, want 503 for outdated data", n.name, path, a.status, a.reason())
		}
	}

	secret, err := addToken(n, "late")
	if !errors.Is(err, replicate.ErrOutdated) {
		f.t.Errorf("%s: AddToken() = %v, want %v", n.name, err, replicate.ErrOutdated)
	}
	// After a 401, an edge would consider its token revoked.
	if a, _ := l.ask(edge.ReadersPath, "Authorization", "Bearer "+secret); a.status != http.StatusServiceUnavailable {
		f.t.Errorf("%s, request of an edge: got %d %q, want 503", n.name, a.status, a.reason())
	}

	problems := l.n.reporter.status(l.ctx).Problems
	if _, remedy, _ := strings.Cut(strings.Join(problems, "\n"), "modmirror "); !strings.HasPrefix(remedy, command) {
		f.t.Errorf("%s: problems = %q, want %q as the first remedy", n.name, problems, command)
	}
}

func (f *forkSite) wantInService(nodes ...*simNode) {
	f.t.Helper()
	for _, n := range nodes {
		if a, _ := n.serving().ask("/readyz?writes"); a.status != http.StatusOK {
			f.t.Errorf("%s, /readyz?writes: got %d %q, want 200", n.name, a.status, a.reason())
		}
	}
}

// reboot restarts the nodes together, and gives them time for an election.
func reboot(nodes ...*simNode) {
	for _, n := range nodes {
		n.stop()
	}
	for _, n := range nodes {
		n.start()
	}
	time.Sleep(15 * time.Second)
}

func TestReplacedMemberStepsBack(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		old := f.machines(3)
		old.restart()
		old.stop()
		lost := old.nodes[1:]
		survivor := old.recoverFrom(old.nodes[0], nil)

		reboot(lost[0])
		f.wantOutdated(lost[0], "cluster reset")

		// The evidence outlasts a restart.
		survivor.stop()
		reboot(lost[0])
		f.wantOutdated(lost[0], "cluster reset")

		// A majority serves until the survivor has a change that it lacks.
		reboot(lost[1], survivor.nodes[0])
		f.wantInService(lost...)
		f.applyPolicy(survivor.nodes[0])
		time.Sleep(5 * time.Second)
		f.wantOutdated(lost[0], "cluster reset")
		f.wantOutdated(lost[1], "cluster reset")
		f.wantInService(survivor.nodes[0])

		// The operator follows the second remedy.
		id := survivor.nodes[0].serving().n.replica.ID()
		survivor.stop()
		f.must(old.lead().n.replica.Membership.Remove(f.t.Context(), id))
		time.Sleep(5 * time.Second)
		f.wantInService(lost...)
	})
}

func TestMistakenRecoveryLeavesMajorityInService(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		c := f.machines(3)
		c.restart()
		leader := c.lead().node
		majority := c.isolate(leader)
		mistake := c.recoverFrom(leader, nil)
		f.applyPolicy(mistake.nodes[0])

		c.net.heal()
		time.Sleep(20 * time.Second)
		for _, n := range majority {
			if got := n.serving().n.replica.Fence.Epoch(); got != 0 {
				f.t.Errorf("the fence of %s has changed %d times, want 0", n.name, got)
			}
		}

		reboot(majority...)
		f.wantInService(majority...)
	})
}

func TestIdleMajorityRestartsBeforeItMeetsMistakenRecovery(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		c := f.machines(3)
		c.restart()
		leader := c.lead().node
		majority := c.isolate(leader)
		mistake := c.recoverFrom(leader, nil)
		f.applyPolicy(mistake.nodes[0])

		time.Sleep(20 * time.Second)
		for _, n := range majority {
			n.fail(false)
		}
		reboot(majority...)
		reboot(majority...)

		c.net.heal()
		time.Sleep(20 * time.Second)
		f.wantInService(majority...)

		l := majority[0].serving()
		row, err := l.n.replica.Catalog.LastAudit(l.ctx, catalog.AuditFilter{Action: catalog.ActionClusterCopy})
		if err != nil || row.Number == 0 {
			f.t.Errorf("LastAudit() = %+v, %v, want an entry about the copy", row, err)
		}
	})
}

// Production cannot tell this test restore from a replacement, so the operator must decide.
func TestTakeOverAfterWritableTestRestoreLosesNothing(t *testing.T) {
	inYear(t, 2, func(y *year) {
		y.commit()
		y.trialWhileDown()
		time.Sleep(20 * time.Second)
		if got, want := y.firstProblem(), "stop it and run modmirror bucket take-over"; !strings.Contains(got, want) {
			y.t.Errorf("problem = %q, want %q", got, want)
		}
		y.wantOutdated(y.c.nodes[0], "cluster reset")

		y.c.takeOver()
		if got := y.firstProblem(); strings.Contains(got, "cluster reset") {
			y.t.Errorf("problem right after the takeover = %q, want no advice to reset", got)
		}
		time.Sleep(10 * time.Second)
		y.wantInService(y.c.nodes...)

		reboot(y.c.nodes...)
		y.wantInService(y.c.nodes...)
		y.checkZips()
		for _, token := range y.tokens {
			if _, err := y.replica().Catalog.TokenByID(y.t.Context(), token.ID()); err != nil {
				y.t.Errorf("token %s, which only the test restore revoked: %v", token.Name, err)
			}
		}
	})
}

func TestOlderRestoreIsOutOfService(t *testing.T) {
	inYear(t, 1, func(y *year) {
		y.backUp()
		y.revoke()
		y.commit()
		y.crash()

		var log strings.Builder
		o := y.options(nil)
		o.From, o.Log = y.nightly.dirs[0], &log
		o.Dir = y.t.TempDir()
		_, err := backup.Restore(y.t.Context(), o)
		if want := "modmirror restore " + y.bucket().String(); err == nil || !strings.Contains(err.Error(), want) {
			y.t.Errorf("Restore() = %v, want an error with %q", err, want)
		}

		o.Reason = "the operator insists"
		c, _ := y.restored(1, o)
		if want := "also has 1 revocation"; !strings.Contains(log.String(), want) {
			y.t.Errorf("the restore says %q, want %q", &log, want)
		}

		y.start(c)
		y.wantOutdated(c.nodes[0], "restore "+y.bucket().String())

		y.bucket().Fail(buckettest.ErrDown)
		reboot(c.nodes...)
		y.wantOutdated(c.nodes[0], "restore")

		y.bucket().SetFault(nil)
		y.emptyBucket()
		y.wantOutdated(c.nodes[0], "bucket take-over")
		c.takeOver()
		y.wantInService(c.nodes...)
	})
}

// The bucket is down, so the cluster accepts a revocation before it learns that it is outdated.
func TestFirstRemedyKeepsRevocation(t *testing.T) {
	inYear(t, 1, func(y *year) {
		y.backUp()
		y.commit()
		y.bucket().Fail(buckettest.ErrDown)
		y.restoreNightly()
		y.tokens = y.tokens[:1]
		y.revoke()

		y.bucket().SetFault(nil)
		time.Sleep(40 * time.Second)
		y.wantOutdated(y.c.nodes[0], "bucket take-over")
		y.settle()
		y.checkRules()
	})
}

// A machine is rolled back with its settings, which name the prefix from before a move.
func TestOldPrefixLeadsToNewerHistory(t *testing.T) {
	inYear(t, 1, func(y *year) {
		y.takeSnapshot()
		flags := y.c.nodes[0].extra
		y.changePrefix()
		y.settle()
		y.revoke()
		y.commit()

		y.c.useData(*y.snapshot)
		y.c.nodes[0].extra = flags
		reboot(y.c.nodes...)
		y.wantOutdated(y.c.nodes[0], "restore "+y.bucket().String())
	})
}

func TestDrillFailsWithoutRecordsOfChecksumDatabase(t *testing.T) {
	inYear(t, 1, func(y *year) {
		y.loseBucket()
		time.Sleep(time.Minute)

		_, err := backup.Drill(y.t.Context(), y.options(y.bucket()), y.dir, nil)
		if want := "modmirror sumdb unbind"; err == nil || !strings.Contains(err.Error(), want) {
			y.t.Errorf("Drill() = %v, want an error with %q", err, want)
		}
	})
}

func TestLeaderlessNodeRefusesEdgeOfAnotherCluster(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		c := f.machines(3)
		c.restart()
		time.Sleep(5 * time.Second) // for the feature level
		l := c.lead()
		token := catalog.Token{Name: "site", Edge: true, Created: time.Now(), By: "operator"}
		secret := token.NewSecret()
		f.must(l.n.replica.Tokens.AddToken(l.ctx, token))

		c.isolate(l.node)
		time.Sleep(10 * time.Second)

		for cluster, want := range map[string]bool{"newer": true, l.n.replica.Cluster(): false} {
			body := strings.NewReader(`{"mark":{"cluster":"` + cluster + `"}}`)
			r := httptest.NewRequestWithContext(l.ctx, http.MethodPost, edge.ReadersPath, body)
			r.Header.Set("Authorization", "Bearer "+secret)
			w := httptest.NewRecorder()
			l.n.port.ServeHTTP(w, r)

			if got := strings.Contains(w.Body.String(), "may have replaced it"); got != want {
				f.t.Errorf("edge of cluster %s: got %d %q, want a refusal: %v", cluster, w.Code, w.Body, want)
			}
		}
	})
}

func TestClusterOutlivesCopyWithFastClock(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		c := f.machines(1)
		c.restart()
		l := c.lead()
		mistake := replicate.Copy{Cluster: "copy", Founded: time.Now().Add(time.Second), Changed: true}

		l.n.replica.Fence.Outlive(l.ctx, mistake)
		time.Sleep(2 * time.Second)
		l.n.replica.Fence.Outlive(l.ctx, mistake)

		c.restart()
		if l = c.lead(); l.n.replica.Fence.IsReplacedBy(l.ctx, mistake, true) {
			f.t.Error("IsReplacedBy() = true after a restart, want false")
		}
	})
}
