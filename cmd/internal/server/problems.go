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
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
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

// add appends a problem, unless it is a duplicate or the list is full. The text is visible to all
// clients, so it must not mention a private module.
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
	r.n.centreRules.Problems(l.add)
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
		if f.Error == "" {
			continue
		}
		if f.Advisories == 0 {
			l.add("advisories", "an advisory feed or --vulndb has no copy, so it refuses and serves nothing; see modmirror policy show: %s", f.Error)
		} else {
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
	for _, err := range r.n.upstream.PartialOutages() {
		l.add("upstream-entry", "%v", err)
	}

	unresponsive := r.n.sources.Private()
	for _, match := range slices.Sorted(maps.Keys(unresponsive)) {
		if err := r.n.sources.Blocked(match); err != nil {
			l.add("private-source", "the source of the private modules %s is blocked: %v", match, err)
		} else if unresponsive[match] {
			l.add("private-source", "the source of the private modules %s does not answer", match)
		}
	}
	for _, match := range r.n.mirror.Sources().Refusing() {
		l.add("private-source", "the source of the private modules %s refuses the mirror's credentials; renew them%s",
			match, r.n.sources.BlockHint(match))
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
	if cert, err := r.n.membership.peerCredentials.Certificate(); err == nil {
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
			units.Count(scrub.Health.Unhealed, "blob"))
	}
	if !scrub.Stuck.IsZero() {
		l.add("scrub", "the disk does not answer the scrub")
	} else if scrub.Late {
		l.add("scrub", "the scrub will not finish within --scrub-every; raise --scrub-limit")
	}
}

// checkTimers reports a problem if the last backup or trial restore started by a systemd timer has
// failed. These jobs run unattended, so the operator would not notice otherwise.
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
		all = append(all, artifact.PublicText(errors.New(p), printable.MaxText))
	}
	return all
}
