// Package egress sends outgoing requests through a company's HTTP proxy. It chooses the proxy for a
// URL, for this program and for git, and distinguishes the proxy's answers from those of the host.
//
//	HTTPS_PROXY=http://user:password@proxy.example.com:3128    for https URLs
//	HTTP_PROXY=http://proxy.example.com:3128                   for http URLs
//	NO_PROXY=*.corp.example.com,git.example.com:443,10.0.0.0/8
//
// The variables mean what they mean to the go command, but a malformed proxy is an error, and never a
// direct connection. A host also bypasses the proxy if it would with curl: NO_PROXY and no_proxy both
// count, blanks separate entries, and .example.com includes example.com.
//
// A client of another host passes its transport through [Configure] and [Checked]. No error of this
// package contains the proxy's password.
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
	// applies returns a nil URL if a request should bypass the proxy, because its host is a
	// loopback address or matches NO_PROXY.
	applies func(*url.URL) (*url.URL, error)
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

	matcher := httpproxy.Config{HTTPProxy: "any", HTTPSProxy: "any", NoProxy: strings.Join(direct, ",")}
	return Rules{map[string]string{"http": value("HTTP_PROXY"), "https": value("HTTPS_PROXY")}, matcher.ProxyFunc()}
}

// ErrMalformed means that HTTPS_PROXY or HTTP_PROXY is not a valid URL of a proxy.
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
	if via, err := r.applies(u); via == nil {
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

// processRules returns the rules of this process. It reads them at the first request, because a
// command may copy a node's variables into its environment before that.
var processRules = sync.OnceValue(func() Rules { return NewRules(os.Getenv) })

// Proxy returns the proxy for a request of this process, as [http.Transport.Proxy] does.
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

// CheckVariables returns [ErrMalformed] if a proxy of this process cannot be used.
func CheckVariables() error {
	_, secure := processRules().ProxyFor(&url.URL{Scheme: "https", Host: "any.invalid"})
	_, plain := processRules().ProxyFor(&url.URL{Scheme: "http", Host: "any.invalid"})
	return cmp.Or(secure, plain)
}

// Configure makes t use [Proxy], and return an [*Error] for a refused tunnel. It returns t.
func Configure(t *http.Transport) *http.Transport {
	t.Proxy, t.OnProxyConnectResponse = Proxy, CheckTunnel
	return t
}
