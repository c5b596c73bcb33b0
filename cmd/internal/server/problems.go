package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/replicate/cluster"
)

// problemList collects this node's ongoing problems. Nodes exchange it as part of their status, and
// it appears in the status and doctor commands, on the web pages, and in alerts. The reasons for a
// node being unready or read-only are reported in separate status fields.
type problemList []cluster.Problem

// These limits keep the status of a node small.
const (
	maxProblems = 20
	// maxProblemText is in bytes. It leaves room for a message that quotes a checksum database key.
	maxProblemText = 800
)

// add adds a problem. Every client may read it, so it must name no private module.
func (l *problemList) add(kind, format string, args ...any) {
	p := cluster.Problem{Kind: kind, Text: artifact.PublicText(fmt.Errorf(format, args...), maxProblemText)}
	if len(*l) < maxProblems && !slices.Contains(*l, p) {
		*l = append(*l, p)
	}
}

// problems returns this node's problems, most severe first. It does not contact other nodes.
func (r *reporter) problems(ctx context.Context) problemList {
	var l problemList
	for _, check := range r.checks {
		check(ctx, &l)
	}
	return l
}

func (r *reporter) checkCluster(ctx context.Context, l *problemList) {
	r.n.cluster.Problems(ctx, l.add)
}

func (r *reporter) checkRules(ctx context.Context, l *problemList) {
	r.n.blocks.Problems(ctx, l.add)
	r.n.adopter.Problems(l.add)
}

func (r *reporter) checkAgreement(_ context.Context, l *problemList) {
	for _, text := range r.n.agreement.differences(r.n.replica.Registration.Self().Name, r.n.members.Reachable()) {
		l.add("settings", "%s", text)
	}
}

func (r *reporter) checkPolicy(ctx context.Context, l *problemList) {
	if _, err := r.n.policy.Current(ctx); err != nil && ctx.Err() == nil {
		l.add("policy", "versions are refused, because the policy cannot be loaded: %v", err)
	}

	for _, f := range r.n.ledger.Feeds.Status() {
		switch {
		case f.Error == "":
		case f.Advisories == 0:
			l.add("advisories", "an advisory feed or --vulndb has no copy, so it refuses and serves nothing; see modmirror policy show: %s", f.Error)
		default:
			l.add("advisories", "an advisory feed or --vulndb is not refreshed, and its last copy is in force; see modmirror policy show: %s", f.Error)
		}
	}
}

func (r *reporter) checkSources(_ context.Context, l *problemList) {
	if err := egress.CheckVariables(); err != nil {
		l.add("settings", "%v", err)
	}
	if err := r.n.upstream.Refusing(); err != nil {
		l.add("upstream", "%v", err)
	}

	silent := r.n.sources.Private()
	for _, match := range slices.Sorted(maps.Keys(silent)) {
		if err := r.n.sources.Blocked(match); err != nil {
			l.add("private-source", "the source of the private modules %s is blocked: %v", match, err)
		} else if silent[match] {
			l.add("private-source", "the source of the private modules %s does not answer", match)
		}
	}
	for _, match := range r.n.mirror.Sources().Refusing() {
		l.add("private-source", "the source of the private modules %s refuses the mirror's credentials; renew them%s",
			match, r.n.sources.Doubt(match))
	}

	if r.n.unusedDatabases.Load() > 0 {
		l.add("settings", "a checksum database of --sumdb is not in use yet; name it in --sumdb of every node, and restart them")
	}
}

func (r *reporter) checkLedger(_ context.Context, l *problemList) {
	if r.n.ledger.Failing() {
		l.add("ledger", "the ledger file cannot be read or written, so modmirror who can miss downloads; see the node's log")
	}
}

func (r *reporter) checkCertificates(_ context.Context, l *problemList) {
	if cert := r.n.port.certificate; cert != nil {
		if err := cert.Err(time.Now()); err != nil {
			l.add("certificate", "%v", err)
		}
	}

	// An unreadable certificate is not reported here, because it already shows up as connection
	// failures.
	if cert, err := r.n.membership.identityProof.Certificate(); err == nil {
		if err := listener.Expiry(cert.Leaf, "internal port", time.Now()); err != nil {
			l.add("certificate", "%v", err)
		}
	}
}

func (r *reporter) checkDelays(_ context.Context, l *problemList) {
	for _, p := range r.delays.overdue() {
		l.add(p.Kind, "%s", p.Text)
	}
}

func (r *reporter) checkDisk(_ context.Context, l *problemList) {
	if r.n.disk.Status().State == "low" {
		l.add("disk", "free disk space is below --low-disk")
	}

	scrub := r.n.mirror.Fetcher().Syncer.Report()
	if scrub.Health.Unhealed > 0 {
		l.add("damage", "%s damaged and not repaired yet; see modmirror status on this node",
			artifact.Count(scrub.Health.Unhealed, "blob"))
	}
	if !scrub.Stuck.IsZero() {
		l.add("scrub", "the disk does not answer the scrub")
	} else if scrub.Late {
		l.add("scrub", "the scrub will not finish within --scrub-every; raise --scrub-limit")
	}
}

// checkTimers reports the systemd timers for backups and drills whose last run has failed. They run
// unattended, so the operator would not notice otherwise.
func (r *reporter) checkTimers(_ context.Context, l *problemList) {
	if r.n.config.DataDir != config.SystemUnit.DataDir {
		return
	}

	for _, job := range config.TimerJobs {
		if _, err := os.Stat(filepath.Join(config.TimerState, job+".failed")); err == nil {
			l.add("backup", "the last run of %s has failed; see journalctl -u %[1]s on this node, "+
				"and then repeat it with systemctl start %[1]s", job)
		}
	}
}

// publicProblems returns the cluster's problems with node addresses removed, so that they can be
// shown to any client.
func publicProblems(v cluster.View) []string {
	all := []string{}
	for _, p := range v.Problems {
		if name, why, ok := strings.Cut(p, " does not answer: "); ok {
			p = name + " does not answer: " + lastCause(why)
		}
		all = append(all, artifact.PublicText(errors.New(p), artifact.MaxPlainText))
	}
	return all
}

// delay describes background work that is behind. It is reported as a problem once it has lasted
// for the allowed time, which matches the corresponding alert rule.
type delay struct {
	cluster.Problem
	allowed time.Duration
}

// delays remembers when each delay began. The zero value is ready to use.
type delays struct {
	refreshed time.Time // used only by refresh

	mu    sync.Mutex
	late  []delay             // guarded by mu
	since map[delay]time.Time // guarded by mu
}

const (
	delaysEvery = 10 * time.Second // the time between two refreshes
	// maxLag is how many catalog changes a node may trail the leader by before it counts as behind.
	maxLag = 1000
	// maxHeadAge is how long a tree head may go unconfirmed. Nodes normally check it every hour.
	maxHeadAge = 2 * time.Hour
)

// refresh calls find to update the list of delayed work, at most once per delaysEvery.
func (d *delays) refresh(find func() []delay) {
	if time.Since(d.refreshed) < delaysEvery {
		return
	}

	d.refreshed = time.Now()
	late, since := find(), map[delay]time.Time{}

	d.mu.Lock()
	defer d.mu.Unlock()
	for _, l := range late {
		since[l] = d.since[l]
		if since[l].IsZero() {
			since[l] = d.refreshed
		}
	}
	d.late, d.since = late, since
}

// overdue returns the delays that have lasted too long.
func (d *delays) overdue() (all []cluster.Problem) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, l := range d.late {
		if time.Since(d.since[l]) >= l.allowed {
			all = append(all, l.Problem)
		}
	}
	return all
}

// lateWork returns the background work that is currently behind. A delay's text is part of its map
// key, so the text must stay the same while the delay lasts.
func (r *reporter) lateWork(ctx context.Context) (all []delay) {
	add := func(late bool, allowed time.Duration, kind, text string) {
		if late {
			all = append(all, delay{cluster.Problem{Kind: kind, Text: text}, allowed})
		}
	}

	if leader, ok := r.n.members.LeaderStatus(); ok {
		st, err := r.n.replica.Status(ctx)
		add(err == nil && leader.Seq-st.Seq > maxLag, 10*time.Minute, "behind",
			"the catalog has been far behind the leader's for 10 minutes; check the disk and the network")
	}
	add(max(r.n.slowestWrite(), r.n.replica.Slow()) > 0, 5*time.Minute, "slow-disk",
		"writes to the disk have been slow for 5 minutes, so other nodes fetch in its place; check the disk")

	others := r.n.members.Reachable()
	for _, db := range r.n.databases {
		st, err := db.Status(ctx)
		if err != nil { // catalog damage is reported elsewhere
			continue
		}
		add(st.Follow.Behind > 0, 30*time.Minute, "behind",
			"tiles of "+st.Name+" have been missing for 30 minutes, so lookups can fail in an outage; see the node's log")

		isRecent := func(h cluster.Head) bool { return h.Database == st.Name && time.Since(h.Checked) < maxHeadAge }
		checked := time.Since(r.n.started) < maxHeadAge || time.Since(st.Checked) < maxHeadAge ||
			slices.ContainsFunc(others, func(s cluster.Status) bool { return slices.ContainsFunc(s.Heads, isRecent) })
		add(!st.Offline && !checked, 5*time.Minute, "sumdb",
			"no source has confirmed the tree head of "+st.Name+" for 2 hours; modmirror status has the last errors")
	}

	_, err := r.n.mirror.Fetcher().Garbage.Err()
	add(err != nil, 6*time.Hour, "room", "garbage collection has failed for 6 hours; modmirror status on this node has the reason")
	add(r.n.evictor.IsOver(), 6*time.Hour, "room", "the zips have exceeded --max-size for 6 hours; see the node's log")
	if r.n.backup.hasCache() {
		add(r.n.backup.cache.Status().Over != "", 5*time.Minute, "room",
			"the zips have exceeded --cache-size for 5 minutes, because they are not safe in the bucket; see modmirror status on this node")
	}
	add(r.n.eraser.Left() > 0, 12*time.Hour, "room",
		"removed or dropped zips have not been deleted for 12 hours; see the node's log")
	return all
}
