package server

import (
	"context"
	"os"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard"
	"modmirror/replicate"
)

func newLicences(n *Node) *guard.Licences {
	licences := guard.NewLicences(guard.LicencesConfig{
		Catalog:   licenceCatalog{n.replica.Policies, n.replica.Catalog},
		Policy:    n.rules.enforcer,
		IsPrivate: n.isPrivate,
		IsLeader:  n.isLeader,
		OpenZip:   n.openStoredZip,
		Log:       n.log,
	})
	n.parts.onRun(licences.Run)
	return licences
}

func (n *Node) isLeader() bool {
	id, _, _ := n.replica.Leader()
	return id == n.replica.ID()
}

func (n *Node) openStoredZip(ctx context.Context, mv module.Version) (*os.File, int64, error) {
	man, err := n.modules.resolver.Manifest(ctx, mv)
	if err != nil || man.Zip.IsZero() {
		return nil, 0, err
	}

	f, err := n.later.fetcher.OpenZip(ctx, man)
	return f, man.Zip.Size, err
}

// licenceCatalog implements [guard.LicenceCatalog].
type licenceCatalog struct {
	replicate.Policies
	replicate.Reader
}
