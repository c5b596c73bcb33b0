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
	Upstream string // GOPROXY list, or empty if the node has no upstream access
	Direct   bool   // whether public modules may also be fetched using git
	Follow   string // URL of the mirror that the node follows, if any
	// Module is the path of the public module that is requested to test each upstream.
	Module    string
	Databases []sumdb.Spec
	Private   config.Private
	Network   upstream.Config // Network.Git.Dir is set by Run

	Centre          string // URL of the central mirror whose rules the node enforces, if any
	CentreTokenFile string

	// KeyFiles lists the files that contain the signing keys for the mirror's own checksum
	// database.
	KeyFiles  []string
	Witnesses []witness.Spec

	Bucket         func() (*s3.Store, error) // opens the bucket; nil if none is configured
	OwnSumDBBucket bool

	Issuers config.Issuers

	DataDir string
	LowDisk config.Threshold

	Listen, ListenCert, ListenKey string

	PeerListen string
	Join       []string
	TokenFile  string
	TLS        runfile.TLSFiles

	User       string              // the user that the node runs as, or empty if unknown
	Unreadable []config.Unreadable // the files that the node needs, and cannot read

	Running *runfile.Node // the running node, or nil if it is stopped
	Timeout time.Duration // limit for each request
}

// Status is the outcome of a check.
type Status string

// The possible outcomes of a check.
const (
	OK   Status = "ok"
	Skip Status = "skip" // the check does not apply
	Warn Status = "warn" // the node works, but needs attention
	Fail Status = "fail"
)

// Finding is a single result of a check, printed as one entry of the report.
type Finding struct {
	Check  string `json:"check"`
	Status Status `json:"status"`
	Detail string `json:"detail"`
	Advice string `json:"advice,omitempty"` // the remedy, if the status is Warn or Fail
}

// checks lists the possible values of Finding.Check in the order in which they are reported.
var checks = []string{"dns", "tls", "upstream", "sumdb", "own-sumdb", "git", "private", "oidc", "bucket", "disk",
	"clock", "node", "peers"}

// Report contains the findings of all checks.
type Report []Finding

// Count returns the number of findings with the given status.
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
	// Give git a temporary directory. Opening the node's own git directory would delete the
	// temporary files of fetches in progress. If MkdirTemp fails, the git check reports it.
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

// notChecked maps each check to the explanation that is printed if it was skipped.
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

// merge appends the findings that another checker has collected so far.
func (c *checker) merge(part *checker) {
	part.mu.Lock()
	defer part.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report = append(c.report, part.report...)
}

// clockSlack is the tolerated difference between clocks, as in modmirror cluster status.
const clockSlack = time.Minute

// clock warns if the local clock differs too much from that of a remote host. The parameter asked
// is the local time at which the request was sent. The host's time at its response is known to lie
// between earliest and latest.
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
