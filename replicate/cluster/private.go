package cluster

import (
	"context"
	"fmt"
	"net/http"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// A node that is not configured to treat a module as private would leak the module's name to a
// public upstream. Each request between nodes therefore states whether the module is private, and a
// node that disagrees refuses it. Older releases ignore that field, so private modules require a
// feature level that excludes those releases.

// checkPrivateLevel returns an error if the cluster's feature level is too low for private
// modules.
func (a *Asker) checkPrivateLevel(ctx context.Context) error {
	need := catalog.NeededLevel(catalog.LoggedCommand{})
	l, err := replicate.AwaitLevel(ctx, need, a.level)
	if err != nil {
		return err
	}
	if l.Now < need {
		return fmt.Errorf("private modules need feature level %d of the cluster, which is at %d; upgrade every node, see modmirror cluster status: %w",
			need, l.Now, artifact.ErrUnavailable)
	}
	return nil
}

// readRequest decodes a peer's request. It refuses the request if the two nodes disagree on whether
// the module is private.
func (s *server) readRequest(r *http.Request) (q request, err error) {
	if err := ReadJSON(r, maxRequestSize, &q); err != nil {
		return q, err
	}

	privateHere := s.isPrivate != nil && s.isPrivate(q.Module)
	switch {
	case q.Private && !privateHere:
		return q, fmt.Errorf("this node's configuration has no private entry for the module; give all nodes the same entries: %w",
			artifact.ErrUnavailable)
	case !q.Private && privateHere:
		return q, fmt.Errorf("the module is private on this node, but not on the requesting node: %w",
			artifact.ErrPolicy)
	}
	return q, nil
}
