package server

import (
	"modmirror/cmd/internal/feature/signin"
)

func openCredentials(n *Node) (*signin.Credentials, error) {
	c, err := signin.Open(signin.Config{
		Settings:  n.config,
		Replica:   n.replica,
		Cluster:   n.cluster,
		Transport: n.env.upstream,
		Logins:    n.role.logins,
		Log:       n.log,
	})
	if err != nil {
		return nil, err
	}

	n.metrics.MustRegister(c.Expiry)
	n.parts.onClose(c.Close)
	n.parts.onRun(c.Expiry.Run, n.runAuditExpiry, c.RecordUses)
	return c, nil
}

func newAccountPages(n *Node) *signin.Pages {
	return signin.NewPages(signin.PagesConfig{
		Settings:    n.config,
		Credentials: n.logins,
		Site:        n.website.Site,
		Stored:      n.website.Stored,
		Catalog:     n.replica.Catalog,
		Private:     n.privateModules,
		Members:     &n.members,
		Link:        n.membership.Link,
		GOSUMDB:     n.role.sumDB.GOSUMDB,
	})
}
