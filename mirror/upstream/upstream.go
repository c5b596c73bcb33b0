// Package upstream fetches from the sources of modules: the proxies of a GOPROXY list
// (go.dev/ref/mod#goproxy-protocol) over http, https or as files, and git repositories. It
// classifies their failures. The caller verifies the bytes.
//
// A [List] has the go command's syntax and order of requests
// (go.dev/ref/mod#environment-variables):
//
//	https://a.example,https://b.example|file:///srv/modules,off
//
// After ",", the next entry is asked on 404 or 410. After "|", it is asked on any failure. "off"
// and "direct" end the list. With [Config.Direct], "direct" fetches from git repositories at
// public addresses. If several entries fail, any other error takes precedence over "not found",
// unless the go command needs that answer to find a package (packagesearch.go).
//
// There are two differences from the go command. First, if the caller rejects an entry's content,
// the next entry is tried after either separator, and a 404 from it never hides the rejection.
// Second, a malware refusal is final; see [List.HeedMalware].
//
// Promises:
//   - No information about clients is sent. A request contains only the module, the version and
//     [Config.UserAgent].
//   - Credentials in an entry's URL are sent as basic authentication to exactly that scheme, host
//     and port, and only over https or to a loopback address. They never appear in errors, logs or
//     the result of a String method.
//   - At most 5 redirects are followed. None leads to http, except within an http entry's own host
//     and port. None leads from a public address to a private one, or to a link-local address, where
//     clouds serve secrets. The check applies to the address that is dialed.
//   - Every wait is bounded: for a free request slot, for the response header, and for the next
//     byte. The context bounds the total. Package stall decides when a body has stalled.
//   - Every body has a size limit, and must have its declared length.
//   - Every failure has a class; see [Error]. A temporary one is a [retry.Fault], and the caller
//     repeats the request. A stalled request is sent again, and a failing host gets fewer requests;
//     see [Config.RetryFor].
//
// The package holds no state that a crash could damage.
//
// The subpackage git builds module versions from git repositories.
package upstream

import (
	"cmp"
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/upstream/git"
)

// Config configures the requests to upstreams. The zero value is valid.
type Config struct {
	UserAgent string                // should include contact details. Default: "modmirror"
	Log       *slog.Logger          // if nil, nothing is logged
	Metrics   prometheus.Registerer // if nil, no metrics are recorded

	// IdleTimeout limits the wait for the next byte of a response body. If RetryFor is set, the
	// first attempt to fetch a file waits only half as long. Default: 30 s.
	IdleTimeout time.Duration

	// RetryFor is how long failed requests are retried; see [retry.Host]. Zero disables retries.
	RetryFor time.Duration

	// Login is the credential for one host, in [Parse] and [NewEndpoint]. Private entries have their
	// own. It may be nil.
	Login *Login

	// Brake is told when a source of public modules limits the rate of requests. It may be nil.
	Brake *retry.Brake

	// HeaderTimeout limits the wait for a response header if the list has another entry to fall
	// back on, or if the context has no deadline. If the deadline is near, the remaining time is
	// divided equally among the entries, so that the last one is still tried. In all other cases
	// only the context applies, because a proxy or checksum database can need minutes for a new
	// version (go.dev/issue/70042). Default: 30 s.
	HeaderTimeout time.Duration

	// MaxPerHost limits the concurrent requests to one host. Zips may use at most half, so that
	// they never delay small responses. Time spent queuing is limited in the same way as the wait
	// for headers, except that a zip may queue for all the time allotted to its entry. Default: 64.
	MaxPerHost int

	// Transport replaces the network, for tests. It must honour contexts. Redirects are then
	// checked by host name only.
	Transport http.RoundTripper

	// Git configures the clones of repositories, for private entries and for "direct".
	Git git.Config

	// Direct enables the "direct" entry of a list, which fetches from git repositories. By default
	// that entry is skipped: nearly every GOPROXY ends with it, but the operator must opt in to
	// running git against hosts chosen by clients.
	Direct bool

	// Self lists this mirror's listen addresses as "host:port". An upstream at one of them is
	// rejected, because it would cause a loop.
	Self []string
}

const maxList = 2 << 20 // the size limit for /@v/list; the largest known lists are about 100 KiB

func (c Config) withDefaults() Config {
	c.UserAgent = cmp.Or(c.UserAgent, "modmirror")
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 30*time.Second)
	c.HeaderTimeout = cmp.Or(c.HeaderTimeout, 30*time.Second)
	c.MaxPerHost = cmp.Or(c.MaxPerHost, 64)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return c
}
