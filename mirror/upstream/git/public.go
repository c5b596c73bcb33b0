package git

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
)

// Network controls which hosts may be contacted for public modules. These hosts are untrusted,
// since they come from client-supplied module paths and from go-import pages.
type Network interface {
	// RoundTripper sends the requests of this package. It must refuse the same hosts as Route.
	http.RoundTripper

	// Route returns the proxy through which git must reach u or, if there is no proxy, the IP
	// addresses to which git may connect.
	Route(ctx context.Context, u *url.URL) (proxy *url.URL, addrs []netip.Addr, err error)
}

// Public returns the Source of all public modules. It has no credential and uses https only. It
// does not report moved tags, so the caller must verify its artifacts with a checksum database.
func (s *Clones) Public(n Network) (*Source, error) {
	if err := s.version.require(s.program, 37); err != nil { // an older git ignores http.curloptResolve
		return nil, err
	}

	source := &Source{clones: s, public: n, login: auth{userAgent: s.version.userAgent()}}
	source.pages = source.newPages(n)
	return source, nil
}

// route makes git use only the proxy or IP addresses that the Network has approved. Git does not
// resolve the host name again, which prevents DNS rebinding.
func (c *call) route(ctx context.Context, n Network) error {
	u, err := url.Parse(c.url)
	if err != nil {
		return err
	}

	proxy, addrs, err := n.Route(ctx, u)
	if err != nil {
		return err
	}
	if proxy != nil {
		c.proxy = proxy
		return nil
	}

	var list []string
	for _, a := range addrs {
		a = a.Unmap()
		if a.Is6() {
			list = append(list, "["+a.String()+"]")
		} else {
			list = append(list, a.String())
		}
	}

	resolve := u.Hostname() + ":" + cmp.Or(u.Port(), "443") + ":" + strings.Join(list, ",")
	c.config = map[string]string{"http.curloptResolve": resolve}
	return nil
}

// hostGroups is the number of groups into which public hosts are hashed. Process limits apply per
// group, so clients cannot start more git processes by requesting more hosts.
const hostGroups = 8

func hostGroup(origin string) string {
	return fmt.Sprint("group ", crc32.ChecksumIEEE([]byte(origin))%hostGroups, " of public hosts")
}
