package server

import (
	"net/http"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/accesslog"
)

// withAccessLog returns the node's router, wrapped to log each request if --access-log is set.
func withAccessLog(n *Node) (http.Handler, error) {
	settings := n.config.AccessLog
	if settings.File == "" {
		return n.router, nil
	}

	c := accessLogConfig(n)
	c.File, c.ShowPrivate = settings.File, settings.Private

	log, err := accesslog.Open(c)
	if err != nil {
		return nil, accessLogError(err)
	}
	n.parts.onClose(log.Close)
	return log.Handler(n.router), nil
}

func accessLogError(err error) error {
	return config.Errorf("--access-log: %v; name a file that the mirror can write, or - for standard output", err)
}

// accessLogConfig returns a configuration that has no file, and hides private modules.
func accessLogConfig(n *Node) accesslog.Config {
	c := accesslog.Config{
		Log:        n.log,
		Health:     &n.logs.access,
		Private:    n.privateModules,
		IsUnlisted: func(path string) bool { return n.privateModules.Of(path) == nil && n.isPrivate(path) },
		Proxies:    n.config.Access.Proxies(),
		Identify:   n.ledger.Identify,
	}
	for _, route := range n.router.table {
		c.Routes = append(c.Routes, route.Path())
	}
	return c
}
