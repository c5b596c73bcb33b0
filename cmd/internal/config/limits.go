package config

import (
	"time"

	"github.com/spf13/pflag"

	"modmirror/mirror/base/retry"
)

// Limits bound the resources that clients and upstreams can use. docs/reference.md lists them,
// along with the fixed limits.
type Limits struct {
	Connections int // maximum number of client connections
	PerClient   int // maximum number of connections from one client address
	Fetches     int // maximum number of concurrent fetches; zips are counted separately
	Waiting     int // maximum number of running and queued fetches combined
	PerHost     int // maximum number of concurrent requests to one upstream host
	CacheMiB    int // size of the memory cache for .info files, go.mod files and small zips

	RetryFor   time.Duration // how long to keep retrying a failed request to another host
	ClientWait time.Duration // how long a client waits for a fetch
	Fetch      time.Duration // timeout for fetching anything but a zip
	Zip        time.Duration // timeout for fetching a zip
	Lookup     time.Duration // timeout for a lookup in a checksum database
}

func (l *Limits) flags(fs *pflag.FlagSet) {
	fs.IntVar(&l.Connections, "max-connections", 4096,
		"maximum `number` of client connections; idle ones are closed to make room")
	fs.IntVar(&l.PerClient, "max-connections-per-client", 1024,
		"maximum `number` of connections from one client address")
	fs.IntVar(&l.Fetches, "max-fetches", 64,
		"maximum `number` of concurrent fetches, counted separately for zips and other files")
	fs.IntVar(&l.Waiting, "max-waiting", 1024,
		"maximum `number` of running and queued fetches; further requests get 503")
	fs.IntVar(&l.PerHost, "max-per-upstream", 64, "maximum `number` of concurrent requests to one upstream host")

	l.CacheMiB = 64
	fs.Var((*MiB)(&l.CacheMiB), "cache-memory",
		"memory cache for .info files, go.mod files and small zips, in `MiB` or with a unit")

	fs.DurationVar(&l.RetryFor, "retry-for", retry.DefaultWindow,
		"how long a client waits while the mirror retries a failed request to another host; 0: no retries")
	fs.DurationVar(&l.ClientWait, "client-wait", 5*time.Minute,
		"how long a client waits for a fetch before it gets 504; the fetch continues")
	fs.DurationVar(&l.Fetch, "fetch-timeout", 150*time.Second, "timeout for fetching and verifying any file but a zip")
	fs.DurationVar(&l.Zip, "zip-timeout", 10*time.Minute,
		"how long the fetch or upload of a zip may go without progress")
	fs.DurationVar(&l.Lookup, "lookup-timeout", 2*time.Minute, "timeout for a lookup in the checksum database")
}

// PerAddress reports whether clients can be distinguished by address. Behind a load balancer, all
// connections come from the same address. The operator indicates such a setup by raising PerClient
// to Connections.
func (l *Limits) PerAddress() bool { return l.PerClient < l.Connections }

// HotBytes returns the size of the memory cache for artifacts.
func (l *Limits) HotBytes() int64 { return int64(l.CacheMiB) << 20 }

// ListBytes returns the size limit for each of the caches that hold version lists, @latest
// responses and version queries.
func (l *Limits) ListBytes() int64 { return min(l.HotBytes()/2, 32<<20) }

func (l *Limits) validate() error {
	const maxCount = 1 << 20
	counts := map[string]int{
		"max-connections":            l.Connections,
		"max-connections-per-client": l.PerClient,
		"max-fetches":                l.Fetches,
		"max-waiting":                l.Waiting,
		"max-per-upstream":           l.PerHost,
		"cache-memory":               l.CacheMiB,
	}
	for name, n := range counts {
		if n <= 0 || n > maxCount {
			return Errorf("--%s: want a number from 1 to %d", name, maxCount)
		}
	}

	timeouts := map[string]time.Duration{
		"client-wait":    l.ClientWait,
		"fetch-timeout":  l.Fetch,
		"zip-timeout":    l.Zip,
		"lookup-timeout": l.Lookup,
	}
	for name, d := range timeouts {
		if d <= 0 {
			return Errorf("--%s: want a positive duration such as 90s", name)
		}
	}
	if l.RetryFor < 0 {
		return Errorf("--retry-for: want a duration such as 35s, or 0")
	}
	return nil
}
