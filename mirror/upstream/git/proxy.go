package git

import (
	"net/url"
	"slices"
	"strings"

	"modmirror/mirror/base/egress"
)

// getenv looks up a variable in c.Env. If it is set more than once, the last value wins.
func (c *Config) getenv(name string) string {
	for _, v := range slices.Backward(c.Env) {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}

// chooseProxy selects the HTTP proxy for a git command that contacts a private repository.
func (s *Clones) chooseProxy(c *call) error {
	u, err := url.Parse(c.url)
	if err != nil {
		return err
	}

	c.proxy, err = egress.NewRules(s.config.getenv).ProxyFor(u)
	return err
}

// proxySettings returns the git configuration for using the given proxy, or no proxy if it is nil.
// We cannot leave the choice to git: it understands fewer NO_PROXY forms, and could send the
// credential through a proxy that the operator has excluded.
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
		// Always include a password, even an empty one, or git would prompt for it.
		via.User = url.UserPassword(via.User.Username(), password)
	}

	settings := map[string]string{"http.proxy": via.String(), "http.proxyAuthMethod": "basic"}
	if roots := s.config.getenv("GIT_SSL_CAINFO"); roots != "" {
		settings["http.proxySSLCAInfo"] = roots
	}
	return settings
}
