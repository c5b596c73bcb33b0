package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/remote/feed"
	"modmirror/replicate/cluster"
	"modmirror/sumdb/own"
)

// problemList collects the lasting faults of this node. It is part of the status that nodes send
// each other. From there it reaches the status commands, doctor, the page and the alerts. Separate
// fields of the status say why a node is not ready or stores nothing new.
type problemList []cluster.Problem

// These limits keep the status of a node small.
const (
	maxProblems    = 20
	maxProblemText = 800 // bytes; the advice may quote the key of a checksum database
)

// add adds a problem. Every client may read it, so it must name no private module.
func (l *problemList) add(kind, format string, args ...any) {
	p := cluster.Problem{Kind: kind, Text: artifact.PublicText(fmt.Errorf(format, args...), maxProblemText)}
	if len(*l) < maxProblems && !slices.Contains(*l, p) {
		*l = append(*l, p)
	}
}

// problems returns the problems of this node, the worst first. It asks no other node.
func (r *reporter) problems(ctx context.Context) problemList {
	var l problemList
	others := r.n.members.Reachable()
	l.addBucket(ctx, r.n)                                                           // first, because its advice can save the own checksum database
	if st, _ := r.n.signing.Status(ctx); st != nil && !r.n.config.Bucket.ReadOnly { // the catalog reports its own damage
		for _, name := range st.Names {
			l.addOwnName(name, others)
		}
	}
	r.n.cluster.Problems(ctx, l.add)
	r.n.edge.addProblems(&l)
	r.n.blocks.Problems(ctx, l.add)
	r.n.adopter.Problems(l.add)
	l.addForgottenBucket(ctx, r, len(others) == 0)
	l.addLostBlobs(ctx, r.n, others)
	for _, text := range r.n.agreement.differences(r.n.replica.Registration.Self().Name, others) {
		l.add("settings", "%s", text)
	}
	r.n.reloader.problems(&l)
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
	if r.n.follower != nil {
		l.addFollower(r.n.follower.Status())
	}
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
	for _, match := range r.n.mirror.RefusingSources() {
		l.add("private-source", "the source of the private modules %s refuses the mirror's credentials; renew them%s",
			match, r.n.sources.Doubt(match))
	}
	if r.n.unusedDatabases.Load() > 0 {
		l.add("settings", "a checksum database of --sumdb is not in use yet; name it in --sumdb of every node, and restart them")
	}
	if r.n.ledger.Failing() {
		l.add("ledger", "the ledger file cannot be read or written, so modmirror who can miss downloads; see the node's log")
	}
	if cert := r.n.certificate.Load(); cert != nil {
		if err := cert.Err(time.Now()); err != nil {
			l.add("certificate", "%v", err)
		}
	}
	if cert, err := r.n.membership.identityProof.Certificate(); err == nil { // other errors show up as failed connections
		if err := listener.Expiry(cert.Leaf, "internal port", time.Now()); err != nil {
			l.add("certificate", "%v", err)
		}
	}
	l.addDisk(r.n)
	l.addTimers(r.n.config.DataDir)
	r.n.logs.problems(&l)
	for _, p := range r.delays.overdue() {
		l.add(p.Kind, "%s", p.Text)
	}
	return l
}

func (l *problemList) addOwnName(name own.NameStatus, others []cluster.Status) {
	kind := "own-sumdb"
	if name.Lost > 0 {
		kind = "own-sumdb-fork"
	}
	warnings := name.Warnings()
	mayHaveKey := func(s cluster.Status) bool { return s.Rules == nil || slices.Contains(s.Signs, name.Name) } // older releases do not report their keys
	if len(warnings) == 0 && name.State == own.Active && !name.HasKey && !slices.ContainsFunc(others, mayHaveKey) {
		kind, warnings = "own-sumdb-key", []string{"no node that answers has its key, so new versions cannot be verified; start one with --own-sumdb-key-file"}
	}
	for _, warning := range warnings {
		l.add(kind, "checksum database %s: %s", name.Name, warning)
	}
}

func (l *problemList) addFollower(st feed.Status) {
	if st.State == feed.StateFailing { // the reason can name a private module
		l.add("follow", "the feed of --follow cannot be followed; modmirror status on this node has the reason")
	}
	if st.Refused+st.Failed > 0 {
		l.add("follow", "the copy of --follow lacks %s; modmirror status on this node lists them", artifact.Count(st.Refused+st.Failed, "version"))
	}
}

func (l *problemList) addDisk(n *Node) {
	if n.disk.Status().State == "low" {
		l.add("disk", "free disk space is below --low-disk")
	}
	scrub := n.mirror.Keeper().Report()
	if scrub.Health.Unhealed > 0 {
		l.add("damage", "%s damaged and not repaired yet; see modmirror status on this node", artifact.Count(scrub.Health.Unhealed, "blob"))
	}
	if !scrub.Stuck.IsZero() {
		l.add("scrub", "the disk does not answer the scrub")
	} else if scrub.Late {
		l.add("scrub", "the scrub will not finish within --scrub-every; raise --scrub-limit")
	}
}

// signingNames returns the names of the own checksum database for which this node has the key.
func (r *reporter) signingNames(ctx context.Context) (names []string) {
	if st, _ := r.n.signing.Status(ctx); st != nil {
		for _, name := range st.Names {
			if name.HasKey {
				names = append(names, name.Name)
			}
		}
	}
	return names
}

// publicProblems returns the problems of a view without the addresses of nodes.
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

// delay is unfinished background work. It becomes a problem after the same time as in the alert
// rules.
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
	delaysEvery = 10 * time.Second // between two refreshes
	maxLag      = 1000             // changes that a node may be behind the leader
	maxHeadAge  = 2 * time.Hour    // nodes check a tree head every hour
)

// refresh replaces the delays with the result of find, at most once in delaysEvery.
func (d *delays) refresh(find func() []delay) {
	if time.Since(d.refreshed) < delaysEvery {
		return
	}
	d.refreshed = time.Now()
	late, since := find(), map[delay]time.Time{}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, l := range late {
		if since[l] = d.since[l]; since[l].IsZero() {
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

// lateWork returns the delays of this node. A text must not change while its delay lasts.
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
		if err != nil { // the catalog reports its own damage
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
	_, err := r.n.mirror.Garbage().Err()
	add(err != nil, 6*time.Hour, "room", "garbage collection has failed for 6 hours; modmirror status on this node has the reason")
	add(r.n.evictor.IsOver(), 6*time.Hour, "room", "the zips have exceeded --max-size for 6 hours; see the node's log")
	if cache := r.n.cache.Status(); cache != nil {
		add(cache.Over != "", 5*time.Minute, "room",
			"the zips have exceeded --cache-size for 5 minutes, because they are not safe in the bucket; see modmirror status on this node")
	}
	add(r.n.eraser.Left() > 0, 12*time.Hour, "room", "removed or dropped zips have not been deleted for 12 hours; see the node's log")
	return all
}
