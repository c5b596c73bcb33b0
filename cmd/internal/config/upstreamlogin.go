package config

import (
	"cmp"
	"log/slog"

	"github.com/spf13/pflag"

	"modmirror/mirror/upstream"
)

func (c *Node) upstreamLoginFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.UpstreamLogin.Password, "upstream-password-file", "",
		"`file` with the password of the user that the URL in --upstream names; read again when it changes")
	fs.StringVar(&c.UpstreamLogin.Token, "upstream-token-file", "",
		"`file` with a bearer token for the upstream; read again when it changes")
	fs.StringVar(&c.UpstreamLogin.Host, "upstream-login-host", "",
		"the `host` that gets the password or token, if --upstream has several")
}

// namedUpstream returns the list that the operator has set. A default list never gets a credential.
func (c *Node) namedUpstream() string { return cmp.Or(c.Upstream, c.Follow.URL) }

func (c *Node) validateUpstreamLogin() error {
	if c.Offline || c.Cluster.NoUpstream { // such a node may share the settings of the others
		return nil
	}
	if err := c.UpstreamLogin.Check(c.namedUpstream()); err != nil {
		return Errorf("%v", err)
	}
	return nil
}

// OpenUpstreamLogin reads the upstream's credential from its file. It returns nil if none is set.
func (c *Node) OpenUpstreamLogin(log *slog.Logger) (*upstream.Login, error) {
	login, err := c.UpstreamLogin.Open(c.namedUpstream(), log)
	if err != nil {
		return nil, Errorf("%v", err)
	}
	return login, nil
}
