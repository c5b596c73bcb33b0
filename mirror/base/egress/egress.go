// Package egress opens the program's outgoing connections. Every HTTP client uses a [Transport], and
// other lasting connections use [NewDialer].
//
// # Dead connections
//
// A firewall, NAT or VPN that fails over forgets its connections, and drops their packets silently.
// TCP keep-alives, the TCP user timeout and HTTP/2 pings each close such a connection after 10
// seconds. A host that is only slow to respond still answers all three. [WithLargeResponse] lifts
// these limits for a response that cannot be resumed.
//
// # HTTP proxies
//
// The package chooses the proxy for a URL, for this program and for git, and distinguishes the
// proxy's answers from those of the host.
//
//	HTTPS_PROXY=http://user:password@proxy.example.com:3128    for https URLs
//	HTTP_PROXY=http://proxy.example.com:3128                   for http URLs
//	NO_PROXY=*.corp.example.com,git.example.com:443,10.0.0.0/8
//
// The variables are interpreted as by the go command, with two differences. First, a malformed
// proxy URL is an error, and never results in a direct connection. Second, curl's rules for
// bypassing the proxy apply too: both NO_PROXY and no_proxy are read, spaces separate entries, and
// .example.com also matches example.com.
//
// To recognize the proxy's answers, wrap a transport with [Checked]. Errors from this package never
// contain the proxy's password.
package egress

import (
	"cmp"
	"errors"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"unicode"

	"golang.org/x/net/http/httpproxy"
)

// Rules determines which HTTP proxy to use for a URL.
type Rules struct {
	proxies map[string]string // the proxy for each scheme
	// matchProxy returns a nil URL if a request should bypass the proxy, because its host is a
	// loopback address or matches NO_PROXY.
	matchProxy func(*url.URL) (*url.URL, error)
}

// NewRules reads the proxy settings from an environment. HTTP_PROXY and HTTPS_PROXY take precedence
// over their lower-case forms.
func NewRules(getenv func(name string) string) Rules {
	// Trim quotes and white space. Docker's --env-file keeps quotes in the value, and a Kubernetes
	// Secret often ends with a newline.
	isPadding := func(r rune) bool { return unicode.IsSpace(r) || r == '"' || r == '\'' }
	value := func(name string) string {
		return strings.TrimFunc(cmp.Or(getenv(name), getenv(strings.ToLower(name))), isPadding)
	}

	var direct []string
	isSeparator := func(r rune) bool { return isPadding(r) || r == ',' || r == ';' }
	for entry := range strings.FieldsFuncSeq(getenv("NO_PROXY")+","+getenv("no_proxy"), isSeparator) {
		direct = append(direct, strings.TrimPrefix(entry, "."))
	}

	// Package httpproxy only decides which hosts bypass the proxy, so "any" is a placeholder.
	matcher := httpproxy.Config{HTTPProxy: "any", HTTPSProxy: "any", NoProxy: strings.Join(direct, ",")}
	return Rules{
		proxies:    map[string]string{"http": value("HTTP_PROXY"), "https": value("HTTPS_PROXY")},
		matchProxy: matcher.ProxyFunc(),
	}
}

// ErrMalformed means that HTTPS_PROXY or HTTP_PROXY is not a valid proxy URL.
var ErrMalformed = errors.New("the proxy in the environment (HTTPS_PROXY or HTTP_PROXY) cannot be used: " +
	"want the URL of a host and port, with special characters of a password encoded, such as %23 for #")

var defaultPorts = map[string]string{"http": "80", "https": "443", "socks5": "1080", "socks5h": "1080"}

// ProxyFor returns the proxy for u, or nil for a direct connection. The result has a scheme and a
// port, because programs differ in their defaults.
func (r Rules) ProxyFor(u *url.URL) (*url.URL, error) {
	setting := r.proxies[u.Scheme]
	if setting == "" {
		return nil, nil
	}
	if via, err := r.matchProxy(u); via == nil {
		return nil, err
	}

	if !strings.Contains(setting, "://") {
		setting = "http://" + setting
	}
	via, err := url.Parse(setting)
	if err != nil || defaultPorts[via.Scheme] == "" || via.Hostname() == "" {
		return nil, ErrMalformed
	}
	// An unescaped "/", "?" or "#" in the password ends the host too early.
	if strings.Contains(via.Path+via.RawQuery+via.Fragment, "@") {
		return nil, ErrMalformed
	}

	port := cmp.Or(via.Port(), defaultPorts[via.Scheme])
	return &url.URL{Scheme: via.Scheme, User: via.User, Host: net.JoinHostPort(via.Hostname(), port)}, nil
}

// processRules returns the proxy rules from this process's environment. They are read on first use
// rather than at startup, because a CLI command may first copy the local node's proxy variables
// into its own environment.
var processRules = sync.OnceValue(func() Rules { return NewRules(os.Getenv) })

// Proxy returns the proxy that the environment selects for req. It is suitable for use as
// [http.Transport.Proxy].
func Proxy(req *http.Request) (*url.URL, error) { return processRules().ProxyFor(req.URL) }

// IsProxied reports whether requests to a URL must go through a proxy, even a misconfigured one.
func IsProxied(rawURL string) bool {
	u, err := url.Parse(rawURL)
	if err != nil {
		return false
	}

	via, err := processRules().ProxyFor(u)
	return via != nil || err != nil
}

// CheckVariables returns [ErrMalformed] if HTTPS_PROXY or HTTP_PROXY is set to an unusable value.
func CheckVariables() error {
	for _, scheme := range []string{"https", "http"} {
		if _, err := processRules().ProxyFor(&url.URL{Scheme: scheme, Host: "any.invalid"}); err != nil {
			return err
		}
	}
	return nil
}
