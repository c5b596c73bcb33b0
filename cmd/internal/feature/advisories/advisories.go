// Package advisories keeps a node's copies of the advisory feeds, which the policy and the ledger
// read. It shares them with the other nodes, and serves them to clients as /vulndb.
package advisories

import (
	"log/slog"
	"net/http"
	"path/filepath"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/guard/advisory"
)

// Config has the parts that the feeds need.
type Config struct {
	DataDir    string
	VulnDB     string // the value of --vulndb
	NoUpstream bool
	Transport  http.RoundTripper // nil means the default
	Link       Link
	Members    Members
	Private    *private.List
	IsPrivate  func(modulePath string) bool // also true for a module that was stored as private
	CheckSpace func(need int64) error       // an error prevents a write to the disk
	Alarm      func(format string, args ...any)
	Log        *slog.Logger

	// IsSecretAtPrimary, if not nil, recognizes the private modules for which an edge has no entry.
	IsSecretAtPrimary func(modulePath string) bool
}

// Feeds holds this node's copies of the feeds.
type Feeds struct {
	*advisory.Feeds
	config Config
}

// Open reads the saved feeds. The caller must run them.
func Open(c Config) *Feeds {
	f := &Feeds{config: c}
	f.Feeds = advisory.Open(advisory.Config{
		Dir:        filepath.Join(c.DataDir, "advisories"),
		VulnDB:     c.VulnDB,
		NoUpstream: c.NoUpstream,
		Transport:  c.Transport,
		CheckSpace: c.CheckSpace,
		Alarm:      c.Alarm,
		Log:        c.Log,
		Anonymous:  f.Rights(nil),
		Peers:      f.copies,
	})
	return f
}

// Problems adds a problem for each feed that cannot be refreshed.
func (f *Feeds) Problems(l *problem.List) {
	for _, st := range f.Status() {
		if st.Error == "" {
			continue
		}
		if st.Advisories == 0 {
			l.Add(problem.Advisories,
				"an advisory feed or --vulndb has no copy, so its advisories are neither enforced nor served: "+st.Error,
				"see modmirror policy show")
		} else {
			l.Add(problem.Advisories,
				"an advisory feed or --vulndb is not refreshed, and its last copy is in force: "+st.Error,
				"see modmirror policy show")
		}
	}
}

// Metrics returns the metrics of the feeds. Anyone can read /metrics, so they name no source.
func (f *Feeds) Metrics() *metric.Set {
	type counts struct{ advisories, failing int }

	set := new(metric.Set)
	stats := metric.OnScrape(set, func() (c counts, ok bool) {
		for _, st := range f.Status() {
			c.advisories += st.Advisories
			if st.Error != "" {
				c.failing++
			}
		}
		return c, true
	})
	stats.Gauge("modmirror_advisory_entries", "Advisories in the feeds that are in force.",
		func(c counts) float64 { return float64(c.advisories) })
	stats.Gauge("modmirror_advisory_failing_feeds", "Advisory feeds whose last refresh failed.",
		func(c counts) float64 { return float64(c.failing) })
	return set
}
