//go:build long

package server

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
)

func addToken(n *simNode, name string) (secret string, err error) {
	token := catalog.Token{Name: name, Created: time.Now(), By: "operator"}
	secret = token.NewSecret()
	l := n.serving()
	return secret, l.n.replica.Tokens.AddToken(l.ctx, token)
}

func (f *forkSite) mustAddToken(n *simNode, name string) (secret string) {
	f.t.Helper()
	f.await(func() string {
		l := n.serving()
		if level, _ := l.n.replica.Levels.Level(l.ctx); level.Now < catalog.NewestLevel {
			return n.name + " is not at the newest feature level"
		}
		return ""
	})

	secret, err := addToken(n, name)
	f.must(err)
	time.Sleep(time.Second) // for the other members
	return secret
}

func (f *forkSite) revokeToken(n *simNode, name string) {
	l := n.serving()
	f.must(l.n.replica.Tokens.RevokeToken(l.ctx, catalog.TokenID(name), "operator"))
}

// wantToken checks the error with which the nodes answer a token; nil means that they accept it.
func (f *forkSite) wantToken(secret string, want error, nodes ...*simNode) {
	f.t.Helper()
	for _, n := range nodes {
		l := n.serving()
		if _, err := l.n.logins.Access.Verify(l.ctx, secret); !errors.Is(err, want) {
			f.t.Errorf("%s: Verify() = %v, want %v", n.name, err, want)
		}
	}
}

func (f *forkSite) wantZip(m module.Version, want int, nodes ...*simNode) {
	f.t.Helper()
	for _, n := range nodes {
		if a, _ := n.serving().ask(harness.ArtifactPath(m, artifact.Zip)); a.status != want {
			f.t.Errorf("%s, zip of %v: got %d %q, want %d", n.name, m, a.status, a.reason(), want)
		}
	}
}

// wantRemedy checks that the first remedy of each node begins with command.
func (f *forkSite) wantRemedy(command string, nodes ...*simNode) {
	f.t.Helper()
	for _, n := range nodes {
		l := n.serving()
		problems := l.n.reporter.status(l.ctx).Problems
		if _, remedy, _ := strings.Cut(strings.Join(problems, "\n"), "modmirror "); !strings.HasPrefix(remedy, command) {
			f.t.Errorf("%s: problems = %q, want %q as the first remedy", n.name, problems, command)
		}
	}
}

// wantRivals checks that the nodes are in service, and report the given number of second histories.
func (f *forkSite) wantRivals(want int, nodes ...*simNode) {
	f.t.Helper()
	f.wantInService(nodes...)
	for _, n := range nodes {
		l := n.serving()
		if got := countProblems(l.n)[string(problem.SecondHistory)]; int(got) != want {
			f.t.Errorf("%s reports %v second histories, want %d: %q", n.name, got, want, l.n.reporter.status(l.ctx).Problems)
		}
	}
}

// removeOn does what modmirror cluster remove does.
func (f *forkSite) removeOn(n *simNode, id string) {
	f.t.Helper()
	l := n.serving()
	r := httptest.NewRequestWithContext(l.ctx, http.MethodPost, "/", nil)
	_, err := operator{l.n}.changeMembers(api.Request{Request: r}, api.MemberChange{Verb: "remove", ID: id})
	f.must(err)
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

	// After a 401, an edge would consider its token revoked.
	if a, _ := l.ask(edge.ReadersPath, "Authorization", "Bearer "+new(catalog.Token).NewSecret()); a.status != http.StatusServiceUnavailable {
		f.t.Errorf("%s, request of an edge: got %d %q, want 503", n.name, a.status, a.reason())
	}
	f.wantRemedy(command, n)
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

func TestNodeWithoutQuorumStepsBack(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		old := f.machines(3)
		old.restart()
		old.stop()
		lost := old.nodes[1]
		survivor := old.recoverFrom(old.nodes[0], nil)

		reboot(lost)
		f.wantOutdated(lost, "cluster reset")
		f.wantRivals(1, survivor.nodes...)

		// The sighting outlasts a restart.
		survivor.stop()
		reboot(lost)
		f.wantOutdated(lost, "cluster reset")

		reboot(old.nodes[2], survivor.nodes[0])
		f.wantRivals(1, lost, old.nodes[2], survivor.nodes[0])
	})
}

// After a power cut, the operator recovers one node by mistake, and then keeps the other two.
func TestMajorityServesBesideRecoveredMember(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		old := f.machines(3)
		old.restart()
		leaked, public := f.mustAddToken(old.nodes[0], "leaked"), f.newVersions()[1]
		f.wantZip(public, http.StatusOK, old.nodes...)
		old.stop()

		majority, mistake := old.nodes[1:], old.recoverFrom(old.nodes[0], nil).nodes[0]
		reboot(majority...)
		ours, theirs := f.mustAddToken(majority[0], "ours"), f.mustAddToken(mistake, "theirs")
		f.revokeToken(mistake, "leaked")
		l := mistake.serving()
		_, err := l.n.replica.Retention.Remove(l.ctx, artifact.Removal{Module: public, Time: time.Now(), By: "root", Reason: "bad"})
		f.must(err)
		time.Sleep(3 * time.Second)

		wantUndecided := func() {
			f.t.Helper()
			f.wantRivals(1, majority...)
			f.wantToken(ours, nil, majority...)
			f.wantToken(leaked, artifact.ErrLogin, majority...)
			f.wantToken(theirs, artifact.ErrUnavailable, majority...)
			f.wantZip(public, http.StatusForbidden, majority...)
		}
		wantUndecided()
		f.wantRivals(1, mistake)
		f.wantToken(leaked, artifact.ErrLogin, mistake)
		f.wantRemedy("cluster remove", majority...)

		// Neither the end of the other nor a restart is a decision.
		id := l.n.replica.ID()
		mistake.stop()
		reboot(majority...)
		wantUndecided()

		f.removeOn(majority[0], id)
		wantDecided := func(nodes ...*simNode) {
			f.t.Helper()
			f.wantRivals(0, nodes...)
			f.wantToken(leaked, nil, nodes...)
			f.wantToken(theirs, artifact.ErrLogin, nodes...)
			f.wantZip(public, http.StatusOK, nodes...)
		}
		wantDecided(majority...)

		// The decision outlasts a restart, and the return of the machine with its old or a new disk.
		reboot(append([]*simNode{mistake}, majority...)...)
		wantDecided(majority...)
		mistake.stop()
		old.nodes[0].wipe()
		reboot(old.nodes[0])
		wantDecided(old.nodes...)
	})
}

func TestEdgesGetRestrictionsOfSecondHistory(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		old := f.machines(3)
		old.restart()
		leaked, public := f.mustAddToken(old.nodes[0], "leaked"), f.newVersions()[1]
		site := catalog.Token{Name: "site", Edge: true, Created: time.Now(), By: "operator"}
		siteSecret := site.NewSecret()
		f.must(old.lead().n.replica.Tokens.AddToken(f.t.Context(), site))
		time.Sleep(time.Second) // for the other members
		old.stop()

		mistake := old.recoverFrom(old.nodes[0], nil).nodes[0]
		f.revokeToken(mistake, "leaked")
		removal := artifact.Removal{Module: public, Time: time.Now(), By: "root", Reason: "bad"}
		_, err := mistake.serving().n.replica.Retention.Remove(f.t.Context(), removal)
		f.must(err)
		reboot(old.nodes[1:]...)

		l := old.nodes[1].serving()
		if got, err := l.n.centre.Rules(l.ctx, nil); err != nil || len(got.Rules.Removals) != 1 {
			f.t.Errorf("Rules() = %+v, %v, want the removal of %v", got.Rules, err, public)
		}
		// Each audit entry makes an edge check its cached tokens again.
		if row, err := l.n.replica.Catalog.LastAudit(l.ctx, catalog.AuditFilter{}); row.Action != catalog.ActionClusterCopy {
			f.t.Errorf("LastAudit() = %+v, %v, want an entry about the refused token", row, err)
		}

		hash := history.HashText(sha256.Sum256([]byte(leaked)))
		body, err := json.Marshal(edge.Credentials{List: []edge.Credential{{Hash: hash, Prefix: "mmt_" + catalog.TokenID("leaked") + "_"}}})
		f.must(err)
		r := httptest.NewRequestWithContext(l.ctx, http.MethodPost, edge.ReadersPath, bytes.NewReader(body))
		r.Header.Set("Authorization", "Bearer "+siteSecret)
		w := httptest.NewRecorder()
		l.n.port.ServeHTTP(w, r)
		if want := replicate.ErrRevokedElsewhere.Error(); !strings.Contains(w.Body.String(), want) {
			f.t.Errorf("the edge gets %d %q for the token, want %q", w.Code, w.Body, want)
		}
	})
}

// The test node has production's cluster token and --join.
func TestTestNodeIsNoSecondHistory(t *testing.T) {
	inYear(t, 1, func(y *year) {
		production := y.c.nodes[0]
		trial := y.startTrial("--bucket-read-only", "--join", production.serving().n.membership.Link.Self().Address)
		y.wantRivals(0, production, trial.nodes[0])
		y.wantToken(y.secrets[y.tokens[0].Name], nil, production)
		trial.stop()

		trial = y.startTrial("--join", production.serving().n.membership.Link.Self().Address)
		y.wantRivals(1, production, trial.nodes[0])
		y.wantToken(y.secrets[y.tokens[0].Name], artifact.ErrLogin, production)

		// The operator follows the test node's first advice.
		trial.stop()
		y.configure(trial, "--bucket-read-only")
		reboot(trial.nodes...)
		y.wantRivals(0, production)
		y.wantToken(y.secrets[y.tokens[0].Name], nil, production)
	})
}

func TestTestNodesAndOthersShareNoCluster(t *testing.T) {
	inYear(t, 2, func(y *year) {
		trial := y.startTrial("--bucket-read-only")
		addressOf := func(c *forkCluster) string { return c.lead().n.membership.Link.Self().Address }
		join := "--join=" + addressOf(y.c) + "," + addressOf(trial)
		startEmpty := func(flags ...string) {
			c := y.machines(1)
			y.configure(c, flags...)
			reboot(c.nodes...)
		}
		wantMembers := func(production, test int) {
			y.t.Helper()
			for c, want := range map[*forkCluster]int{y.c: production, trial: test} {
				if got := c.lead().n.replica.Table.Members(); len(got) != want {
					y.t.Errorf("members of %s = %v, want %d", c.nodes[0].name, got, want)
				}
			}
		}

		startEmpty(join, "--bucket-read-only")
		wantMembers(3, 2)
		startEmpty(join)
		wantMembers(4, 2)

		// This is the same to the cluster as a clone of a stopped member.
		member := y.c.nodes[2]
		member.extra = append(member.extra, "--bucket-read-only")
		reboot(member)
		if _, err := addToken(member, "tester"); err == nil {
			y.t.Error("a test node has committed a token in production")
		}
		y.wantInService(y.c.nodes[:2]...)
	})
}

func TestTestNodeThatAnOlderReleaseAdmittedStaysAMember(t *testing.T) {
	inYear(t, 2, func(y *year) {
		member := y.c.nodes[2]
		member.stop()
		file := filepath.Join(member.data, "node.json")
		var identity map[string]json.RawMessage
		_, err := disk.ReadJSON(file, &identity)
		y.must(err)
		delete(identity, "separated") // older releases do not write it
		y.must(disk.ReplaceJSON(file, identity))
		member.extra = append(member.extra, "--bucket-read-only")

		// The quorum needs its vote, also after further starts.
		y.c.nodes[0].stop()
		for range 2 {
			reboot(y.c.nodes[1:]...)
			y.wantInService(y.c.nodes[1:]...)
		}
		l := member.serving()
		if got := strings.Join(l.problems(), "\n"); !strings.Contains(got, "--bucket-read-only") {
			y.t.Errorf("problems = %q, want one about the flag", got)
		}

		if lead := y.c.lead(); lead.node != member {
			y.must(lead.n.replica.Handover.Transfer(y.t.Context(), member.id()))
		}
		test := y.machines(1)
		y.configure(test, "--bucket-read-only", "--join", l.n.membership.Link.Self().Address)
		reboot(test.nodes...)
		if got := l.n.replica.Table.Members(); len(got) != 3 {
			y.t.Errorf("members = %v, want no new test node", got)
		}
	})
}

func TestRefusedNodeServesNothingUnderItsOldRules(t *testing.T) {
	for name, accident := range map[string]func(f *forkSite, c *forkCluster, n *simNode){
		"old image": func(f *forkSite, c *forkCluster, n *simNode) {
			image := c.copyData().dirs[2]
			reboot(n)
			n.stop()
			n.data = image
		},
		"removed while down, and one member tells it": func(f *forkSite, c *forkCluster, n *simNode) {
			id := n.serving().n.replica.ID()
			n.stop()
			time.Sleep(10 * time.Second) // for an election
			f.removeOn(c.lead().node, id)
			time.Sleep(time.Second) // for the other member
			c.nodes[1].stop()
		},
	} {
		t.Run(name, func(t *testing.T) {
			runForkSite(t, false, func(f *forkSite) {
				c := f.machines(3)
				c.restart()
				n := c.nodes[2]
				secret, public := f.mustAddToken(n, "ci"), f.newVersions()[1]
				f.wantZip(public, http.StatusOK, n)
				accident(f, c, n)

				// At the second start, no member can repeat the refusal.
				for range 2 {
					reboot(n)
					f.wantToken(secret, artifact.ErrUnavailable, n)
					f.wantZip(public, http.StatusServiceUnavailable, n)
					if problems := n.serving().problems(); !strings.Contains(strings.Join(problems, "\n"), "refuse") {
						f.t.Errorf("problems = %q, want one about the refusal", problems)
					}
					c.stop()
				}
			})
		})
	}
}

func TestRemovedNodeServesUntilLoadBalancersHaveNoticed(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		c := f.machines(3)
		for _, n := range c.nodes {
			n.extra = append(n.extra, "--drain-delay=10s")
		}
		c.restart()
		n, public := c.nodes[(c.lead().node.number+1)%3], f.newVersions()[1]
		f.wantZip(public, http.StatusOK, n)
		time.Sleep(5 * time.Second) // for the other members

		f.removeOn(c.lead().node, n.id())
		time.Sleep(9 * time.Second)
		f.wantZip(public, http.StatusOK, n)
		if a, _ := n.serving().ask("/readyz"); a.status != http.StatusServiceUnavailable {
			f.t.Errorf("/readyz: got %d, want 503", a.status)
		}

		time.Sleep(6 * time.Second)
		f.wantZip(public, http.StatusServiceUnavailable, n)
		if a, _ := n.serving().ask("/index?since=2999-01-01T00:00:00Z"); a.status != http.StatusServiceUnavailable {
			f.t.Errorf("the end of /index: got %d, want 503, so that followers leave", a.status)
		}
	})
}

// Only one node of the old cluster can reach the recovered member.
func TestMembersLearnOfSecondHistoryFromEachOther(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		old := f.machines(3)
		old.restart()
		leaked := f.mustAddToken(old.nodes[0], "leaked")
		majority := old.isolate(old.nodes[0])
		mistake := old.recoverFrom(old.nodes[0], nil).nodes[0]
		f.revokeToken(mistake, "leaked")

		old.net.setCut(majority[0].ip, mistake.ip, false)
		old.net.setCut(mistake.ip, majority[0].ip, false)
		time.Sleep(20 * time.Second)
		f.wantRivals(1, majority...)
		f.wantToken(leaked, artifact.ErrLogin, majority...)
	})
}

// The leader was down when a follower saw the history, and the nodes now run without the bucket.
func TestLeaderLearnsOfHistoryInBucketThatItCannotRead(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		c := f.machines(3)
		c.restart()
		follower := c.nodes[(c.lead().node.number+1)%3]
		read := history.BucketRead{Backup: history.Backup{Address: "s3://old"}, Theirs: history.State{Cluster: "other"}}
		follower.serving().n.replica.Histories.Observe(read)

		time.Sleep(10 * time.Second)
		f.wantRivals(1, c.nodes...)
		f.wantRemedy("cluster remove other", c.nodes...)

		f.removeOn(follower, "other")
		f.wantRivals(0, c.nodes...)
	})
}

func TestSecondHistoryEndsWhenItsMachinesHaveJoined(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		old := f.machines(3)
		old.restart()
		old.stop()
		survivor := old.recoverFrom(old.nodes[0], nil).nodes[0]
		reboot(old.nodes[1:]...)
		f.wantRivals(1, survivor)

		for i, n := range old.nodes[1:] {
			old.nodes[2].stop()
			n.stop()
			_, err := replicate.Reset(n.data, false)
			f.must(err)
			reboot(n)
			f.wantRivals(1-i, survivor, n)
		}
	})
}

func TestWipedMemberWithoutChangesIsNoSecondHistory(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		old := f.machines(3)
		old.restart()
		public := f.newVersions()[1]
		f.wantZip(public, http.StatusOK, old.nodes[0])
		f.mustAddToken(old.nodes[0], "shared")
		old.stop()
		survivor := old.recoverFrom(old.nodes[0], nil).nodes[0]
		f.revokeToken(survivor, "shared")
		reboot(old.nodes[1])
		f.wantRivals(1, survivor)

		old.nodes[1].stop()
		for _, n := range old.nodes[1:] {
			n.wipe()
			reboot(n)
			f.wantRivals(0, survivor, n)
		}

		old.nodes[1].stop()
		old.nodes[2].stop()
		reboot(survivor)
		f.wantZip(public, http.StatusOK, survivor)
	})
}

func TestWipedMemberDoesNotHideChangesOfAnother(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		old := f.machines(5)
		old.restart()
		f.mustAddToken(old.nodes[0], "shared")
		time.Sleep(5 * time.Second) // until all nodes have it
		old.nodes[0].stop()
		old.nodes[1].stop()
		time.Sleep(10 * time.Second) // for an election
		f.revokeToken(old.nodes[2], "shared")
		old.stop()

		survivor := old.recoverFrom(old.nodes[0], nil).nodes[0]
		reboot(old.nodes[1])
		f.wantRivals(1, survivor)
		old.nodes[1].stop()
		old.nodes[1].wipe()
		reboot(old.nodes[1])
		f.wantRivals(0, survivor, old.nodes[1])

		reboot(old.nodes[2])
		f.wantRivals(1, survivor, old.nodes[1])
	})
}

func TestOperatorGivesUpHistoryWhoseMachinesAreGone(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		old := f.machines(3)
		old.restart()
		id := old.lead().n.replica.Cluster()
		old.nodes[0].stop()
		time.Sleep(10 * time.Second) // for an election
		f.mustAddToken(old.nodes[1], "later")
		old.stop()
		survivor := old.recoverFrom(old.nodes[0], nil).nodes[0]
		reboot(old.nodes[1])
		old.nodes[1].stop()

		// A new node at that address does not decide against the later token.
		old.nodes[1].wipe()
		reboot(old.nodes[1])
		f.wantRivals(1, survivor, old.nodes[1])

		f.wantRemedy("cluster remove "+history.ShortID(id), survivor)
		f.removeOn(survivor, id)
		f.wantRivals(0, survivor)
	})
}

// All machines are cloned for a drill, and keep production's bucket.
func TestClonedClusterLeavesProductionAlone(t *testing.T) {
	inYear(t, 2, func(y *year) {
		clone := y.machines(3)
		clone.useData(y.c.copyData())
		for i, n := range clone.nodes {
			n.name = y.c.nodes[i].name
			for _, other := range y.c.nodes {
				y.c.net.setCut(n.ip, other.ip, true)
				y.c.net.setCut(other.ip, n.ip, true)
			}
		}
		y.configure(clone)
		clone.restart()
		y.revokeToken(clone.nodes[0], y.tokens[0].Name)
		time.Sleep(time.Minute)
		y.wantRivals(1, clone.nodes...)
		clone.stop()

		y.must(y.c.lead().n.replica.Handover.Transfer(y.t.Context(), ""))
		y.commit()
		y.wantRivals(0, y.c.nodes...)
		y.wantToken(y.secrets[y.tokens[0].Name], nil, y.c.nodes...)
		y.checkDrill()
	})
}

// Production cannot tell this test restore from a replacement, so the operator must decide.
func TestTakeOverAfterWritableTestRestoreLosesNothing(t *testing.T) {
	inYear(t, 2, func(y *year) {
		y.commit()
		y.trialWhileDown()
		time.Sleep(20 * time.Second)
		if got, want := y.firstProblem(), "run modmirror bucket take-over"; !strings.Contains(got, want) {
			y.t.Errorf("problem = %q, want %q", got, want)
		}
		y.wantRivals(1, y.c.nodes...)
		y.wantToken(y.secrets[y.tokens[0].Name], artifact.ErrLogin, y.c.nodes...)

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
			y.wantToken(y.secrets[token.Name], nil, y.c.nodes...)
		}
	})
}

func TestOlderRestoreServesAndAsksForADecision(t *testing.T) {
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
		y.wantRivals(1, c.nodes...)
		y.wantRemedy("restore "+y.bucket().String(), c.nodes...)
		y.checkRules()

		y.bucket().Fail(buckettest.ErrDown)
		reboot(c.nodes...)
		y.wantRemedy("restore", c.nodes...)

		y.bucket().SetFault(nil)
		y.emptyBucket()
		y.wantRemedy("bucket take-over", c.nodes...)
		c.takeOver()
		y.wantRivals(0, c.nodes...)
	})
}

// The bucket is down, so the cluster accepts a revocation before it learns of the newer history.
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
		y.wantRemedy("bucket take-over", y.c.nodes...)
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
		y.wantRemedy("restore "+y.bucket().String(), y.c.nodes...)
		y.checkRules()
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
