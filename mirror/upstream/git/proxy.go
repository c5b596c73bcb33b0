package git

import (
	"net/url"
	"slices"
	"strings"

	"modmirror/mirror/base/egress"
)

// getenv returns a variable of c.Env, or "". Its last value counts.
func (c *Config) getenv(name string) string {
	for _, v := range slices.Backward(c.Env) {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}

// chooseProxy sets the proxy of a call to a private repository.
func (s *Clones) chooseProxy(c *call) error {
	u, err := url.Parse(c.url)
	if err != nil {
		return err
	}

	c.proxy, err = egress.NewRules(s.config.getenv).ProxyFor(u)
	return err
}

// proxySettings returns the configuration with which git uses a proxy as this program does. If proxy
// is nil, git uses none. git must not choose: it knows fewer forms of NO_PROXY, and would send the
// credential through a proxy that the operator has ruled out.
func (s *Clones) proxySettings(proxy *url.URL) map[string]string {
	if proxy == nil {
		return map[string]string{"http.proxy": ""}
	}

	via := *proxy
	if via.Scheme == "socks5" {
		via.Scheme = "socks5h" // the proxy resolves the name
	}
	if via.User != nil {
		password, _ := via.User.Password()
		via.User = url.UserPassword(via.User.Username(), password) // git would prompt for a missing one
	}

	settings := map[string]string{"http.proxy": via.String(), "http.proxyAuthMethod": "basic"}
	if roots := s.config.getenv("GIT_SSL_CAINFO"); roots != "" {
		settings["http.proxySSLCAInfo"] = roots
	}
	return settings
}
