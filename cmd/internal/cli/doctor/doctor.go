// Package doctor checks whether a node can work on this machine, and says what to do if it cannot.
//
// It reaches upstreams, checksum databases and peers with the node's own code, so proxies,
// certificates and credentials have the same effect. It contacts only hosts that the settings or
// the cluster name, and no upstream if the node has no upstream access. The node may be running or
// stopped. The checks run in parallel, have timeouts, and write only temporary files and objects.
package doctor

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket/s3"
	"modmirror/mirror/upstream"
	"modmirror/sumdb"
	"modmirror/sumdb/witness"
)

// Config holds the settings of the node to check. The caller has validated them.
type Config struct {
	Upstream  string // GOPROXY list; "": the node has no upstream access
	Direct    bool   // public modules also come from git
	Follow    string // URL of the followed mirror; "": none
	Module    string // path of a public module to ask upstreams for
	Databases []sumdb.Spec
	Private   config.Private
	Network   upstream.Config // Run sets its directory for git

	Centre          string // URL of the mirror that the node obeys; "": none
	CentreTokenFile string

	KeyFiles  []string // signing keys of the own checksum database
	Witnesses []witness.Spec

	Bucket         func() (*s3.Store, error) // opens the bucket; nil: the node has none
	OwnSumDBBucket bool

	Issuers config.Issuers

	DataDir string
	LowDisk config.Threshold

	Listen, ListenCert, ListenKey string

	PeerListen string
	Join       []string
	TokenFile  string
	TLS        runfile.TLSFiles

	User       string              // the node runs as this user; "": unknown
	Unreadable []config.Unreadable // the files that the node needs, and cannot read

	Running *runfile.Node // nil: the node is stopped
	Timeout time.Duration // limit for each request
}

// Status is the outcome of a check.
type Status string

// The outcomes.
const (
	OK   Status = "ok"
	Skip Status = "skip" // the check does not apply
	Warn Status = "warn" // the node works, but needs attention
	Fail Status = "fail"
)

// Finding is one result.
type Finding struct {
	Check  string `json:"check"`
	Status Status `json:"status"`
	Detail string `json:"detail"`
	Advice string `json:"advice,omitempty"` // the remedy, if the status is Warn or Fail
}

// checks are the values of Finding.Check, in the order of a report.
var checks = []string{"dns", "tls", "upstream", "sumdb", "own-sumdb", "git", "private", "oidc", "bucket", "disk",
	"clock", "node", "peers"}

// Report has the findings of all checks.
type Report []Finding

// Count returns the number of findings with a status.
func (r Report) Count(s Status) (n int) {
	for _, f := range r {
		if f.Status == s {
			n++
		}
	}
	return n
}

// Print writes a line for each finding and for its advice, and a summary.
func (r Report) Print(w io.Writer) error {
	for _, f := range r {
		status := string(f.Status)
		if f.Status == Warn || f.Status == Fail {
			status = strings.ToUpper(status)
		}
		fmt.Fprintf(w, "%-5s %-9s %s\n", status, f.Check, f.Detail)
		if f.Advice != "" {
			fmt.Fprintf(w, "%15s -> %s\n", "", f.Advice)
		}
	}

	_, err := fmt.Fprintf(w, "\n%s, %s\n",
		artifact.Count(r.Count(Fail), "failure"), artifact.Count(r.Count(Warn), "warning"))
	return err
}

// checker runs the checks, and collects their findings.
type checker struct {
	Config

	mu     sync.Mutex
	report Report // guarded by mu
}

// Run runs all checks. The report has at least one finding for each.
func Run(ctx context.Context, settings Config) Report {
	// Opening the node's own git directory would remove the temporary files of running fetches. If
	// MkdirTemp fails, the git check reports it.
	dir, err := os.MkdirTemp("", "modmirror-doctor-")
	if err == nil {
		defer os.RemoveAll(dir)
	}
	settings.Network.Git.Dir = dir

	c := &checker{Config: settings}
	var wg sync.WaitGroup
	all := []func(context.Context){c.sources, c.centre, c.ownSumDB, c.issuers, c.bucket, c.disk, c.node, c.peers}
	for _, check := range all {
		wg.Go(func() { check(ctx) })
	}
	wg.Wait()

	for _, check := range checks {
		if !slices.ContainsFunc(c.report, func(f Finding) bool { return f.Check == check }) {
			c.add(Skip, check, "", "%s", cmp.Or(notChecked[check], "the node has no upstream access"))
		}
	}

	slices.SortFunc(c.report, func(a, b Finding) int {
		return cmp.Or(slices.Index(checks, a.Check)-slices.Index(checks, b.Check), strings.Compare(a.Detail, b.Detail))
	})
	return slices.Compact(c.report)
}

// notChecked says why a check has no finding.
var notChecked = map[string]string{
	"dns":       "no host name of an upstream was looked up",
	"tls":       "no HTTPS connection was made, and no certificate is configured",
	"private":   "this node fetches no private modules",
	"own-sumdb": "this node has no signing key",
	"oidc":      "no OIDC issuer is configured",
	"bucket":    "this node has no bucket",
	"clock":     "no upstream or peer reported its time",
	"peers":     "no other node is known",
}

// add records a finding. Its detail may quote a remote host, so it is made safe for a terminal.
func (c *checker) add(s Status, check, advice, format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report = append(c.report, Finding{check, s, artifact.PlainText(fmt.Sprintf(format, args...)), advice})
}

func (c *checker) ok(check, format string, args ...any) { c.add(OK, check, "", format, args...) }

// merge copies the findings that part has so far.
func (c *checker) merge(part *checker) {
	part.mu.Lock()
	defer part.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report = append(c.report, part.report...)
}

// clockSlack is the tolerated difference between clocks, as in modmirror cluster status.
const clockSlack = time.Minute

// clock compares the local clock with that of a host. asked is the local time of the request. When
// the host answered, its clock showed a time between earliest and latest.
func (c *checker) clock(host string, asked, earliest, latest time.Time) {
	const advice = "synchronize the clocks with NTP (timedatectl set-ntp true); tokens and certificates depend on them"
	switch ahead, behind := asked.Sub(latest), time.Until(earliest); {
	case ahead > clockSlack:
		c.add(Warn, "clock", advice, "%v ahead of %s", ahead.Round(time.Second), host)
	case behind > clockSlack:
		c.add(Warn, "clock", advice, "%v behind %s", behind.Round(time.Second), host)
	default:
		c.ok("clock", "agrees with %s", host)
	}
}
