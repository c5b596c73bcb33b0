package doctor

import (
	"context"
	"errors"
	"strings"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/upstream"
)

// blameProxy reports whether a request has ended at the HTTP proxy, and then records that. Advice
// about the host or its credential would mislead.
func (e *exam) blameProxy(s Status, check string, err error) bool {
	switch answer := egress.Of(err); {
	case answer != nil:
		e.add(s, check, answer.Remedy(), "%s", strings.Replace(err.Error(), "; "+answer.Remedy(), "", 1))
	case errors.Is(err, egress.ErrMalformed):
		e.add(s, check, "correct the variable, and restart the node", "%v", err)
	default:
		return false
	}
	return true
}

// isBlocked reports whether the HTTP proxy refuses a private source, and then records that.
func (e *exam) isBlocked(ctx context.Context, source *upstream.Private) bool {
	ctx, cancel := context.WithTimeout(ctx, e.Timeout)
	defer cancel()
	return e.blameProxy(Fail, "private", source.CheckProxy(ctx))
}
