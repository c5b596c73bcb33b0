// Package doctor checks whether a node can work on this machine, and suggests a fix for each
// problem.
//
// It reaches upstreams, checksum databases and peers with the node's own code, so proxies,
// certificates and credentials have the same effect. It contacts only hosts that are named in the
// settings or by the cluster, and skips the upstreams if the node has no upstream access. The node
// may be running or stopped. The checks run in parallel, have timeouts, and write only temporary
// files and objects.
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
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
	"modmirror/mirror/store/bucket/rest"
	"modmirror/mirror/upstream"
	"modmirror/sumdb"
	"modmirror/sumdb/witness"
)

// Config holds the settings of the node to check. The caller has validated them.
type Config struct {
	Node config.Node // with the data directory and the internal port that the node really uses

	Upstream string // GOPROXY list, or empty if the node has no upstream access
	Direct   bool   // whether public modules may also be fetched using git
	// Module is the path of the public module that is requested to test each upstream.
	Module    string
	NoProxy   string // patterns of the modules that must not be requested, as in GONOPROXY
	Databases []sumdb.Spec
	Witnesses []witness.Spec
	Network   upstream.Config // Run sets Git.Dir and Login

	Bucket func() (*rest.Store, error) // opens the bucket; nil if none is configured

	User       string              // the user that the node runs as, or empty if unknown
	Unreadable []config.Unreadable // files that the node needs but cannot read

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

// checkOrder lists the possible values of Finding.Check in the order in which they are reported.
var checkOrder = []string{"dns", "tls", "upstream", "sumdb", "own-sumdb", "git", "private", "oidc", "bucket", "disk",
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

// Print writes each finding to w, followed by its advice, if any. The last line counts the failures
// and warnings.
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
		units.Count(r.Count(Fail), "failure"), units.Count(r.Count(Warn), "warning"))
	return err
}

// checker runs the checks, and collects their findings.
type checker struct {
	Config         // shared by all checks, so none may change it
	loginErr error // why the upstream's credential could not be read

	mu     sync.Mutex
	report Report // guarded by mu
}

// Run runs all checks in parallel. The report contains at least one finding for every check, even
// if the check was skipped.
func Run(ctx context.Context, settings Config) Report {
	// Give git a temporary directory. Opening the node's own git directory would delete the
	// temporary files of fetches in progress. If MkdirTemp fails, the git check reports it.
	dir, err := os.MkdirTemp("", "modmirror-doctor-")
	if err == nil {
		defer os.RemoveAll(dir)
	}
	settings.Network.Git.Dir = dir

	c := &checker{Config: settings}
	c.Network.Login, c.loginErr = c.Node.OpenUpstreamLogin(nil)

	var wg sync.WaitGroup
	all := []func(context.Context){
		c.checkSources, c.checkCentre, c.checkOwnSumDB, c.checkIssuers,
		c.checkBucket, c.checkDisk, c.checkNode, c.checkPeers,
	}
	for _, check := range all {
		wg.Go(func() { check(ctx) })
	}
	wg.Wait()

	for _, check := range checkOrder {
		if !slices.ContainsFunc(c.report, func(f Finding) bool { return f.Check == check }) {
			c.skip(check, "%s", cmp.Or(skipReasons[check], "the node has no upstream access"))
		}
	}

	slices.SortFunc(c.report, func(a, b Finding) int {
		byCheck := slices.Index(checkOrder, a.Check) - slices.Index(checkOrder, b.Check)
		return cmp.Or(byCheck, strings.Compare(a.Detail, b.Detail))
	})
	return slices.Compact(c.report)
}

// skipReasons maps each check to the explanation that is printed if it was skipped.
var skipReasons = map[string]string{
	"dns":       "no host name of an upstream was looked up",
	"tls":       "no HTTPS connection was made, and no certificate is configured",
	"private":   "this node fetches no private modules",
	"own-sumdb": "this node has no signing key",
	"oidc":      "no OIDC issuer is configured",
	"bucket":    "this node has no bucket",
	"clock":     "no upstream or peer reported its time",
	"peers":     "no other node is known",
}

// add records a finding, whose detail is built from format and args. The detail may contain text
// from a remote host, so add sanitizes it for the terminal.
func (c *checker) add(s Status, check, advice, format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report = append(c.report, Finding{
		Check:  check,
		Status: s,
		Detail: printable.Text(fmt.Sprintf(format, args...)),
		Advice: advice,
	})
}

func (c *checker) ok(check, format string, args ...any) { c.add(OK, check, "", format, args...) }

func (c *checker) skip(check, format string, args ...any) { c.add(Skip, check, "", format, args...) }

// merge appends the findings that another checker has collected so far.
func (c *checker) merge(other *checker) {
	other.mu.Lock()
	defer other.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report = append(c.report, other.report...)
}

// maxClockSkew is the largest difference between two clocks that causes no warning. The command
// "modmirror cluster status" uses the same limit.
const maxClockSkew = time.Minute

// checkClock warns if the local clock differs too much from a remote host's clock. The caller sent
// a request at the local time sentAt, and has just received the response. When the host responded,
// its clock showed a time between earliest and latest.
func (c *checker) checkClock(host string, sentAt, earliest, latest time.Time) {
	const advice = "synchronize the clocks with NTP (timedatectl set-ntp true); tokens and certificates depend on them"
	ahead := sentAt.Sub(latest)
	behind := time.Until(earliest)
	switch {
	case ahead > maxClockSkew:
		c.add(Warn, "clock", advice, "%v ahead of %s", ahead.Round(time.Second), host)
	case behind > maxClockSkew:
		c.add(Warn, "clock", advice, "%v behind %s", behind.Round(time.Second), host)
	default:
		c.ok("clock", "agrees with %s", host)
	}
}
