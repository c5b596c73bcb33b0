package doctor

import (
	"context"
	"errors"
	"strings"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/upstream"
)

// blameProxy reports whether the HTTP proxy has caused err. If so, it records a finding about the
// proxy, because advice about the host or its credential would mislead.
func (c *checker) blameProxy(s Status, check string, err error) bool {
	switch answer := egress.Of(err); {
	case answer != nil:
		c.add(s, check, answer.Remedy(), "%s", strings.Replace(err.Error(), "; "+answer.Remedy(), "", 1))
	case errors.Is(err, egress.ErrMalformed):
		c.add(s, check, "correct the variable, and restart the node", "%v", err)
	default:
		return false
	}
	return true
}

// isBlocked reports whether the HTTP proxy blocks access to a source of private modules. If so, it
// records a finding.
func (c *checker) isBlocked(ctx context.Context, source *upstream.Private) bool {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return c.blameProxy(Fail, "private", source.CheckProxy(ctx))
}
