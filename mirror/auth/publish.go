package auth

import (
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// MayPublish returns nil if the client may upload versions of a module. With an empty path, the
// permission for any module is enough. Neither reading nor the admin role includes this permission.
func (r *Reader) MayPublish(modulePath string) error {
	matches := func(text string) bool {
		p, err := names.Compile(text)
		return err == nil && p.Match(modulePath)
	}

	switch {
	case r.UnsafeEvent != "":
		return artifact.Rejected("a workflow that the event %s started may not publish, because forks can trigger it; "+
			"publish on push or release", r.UnsafeEvent)
	case len(r.Publish) == 0 && r.Person != "":
		return artifact.Rejected("%s has no permission to publish; ask the operator for a sign-in rule with publish, "+
			"then sign out of the mirror's page and run modmirror login again", r.Name)
	case len(r.Publish) == 0:
		return artifact.Rejected("%s has no permission to publish; ask the operator for a token with --publish, "+
			"or an OIDC rule with publish in an entry without client-id", r.Name)
	case modulePath != "" && !slices.ContainsFunc(r.Publish, matches):
		return artifact.Rejected("%s has no permission to publish %s, only %s; check the module path, or ask the operator",
			r.Name, modulePath, strings.Join(r.Publish, ", "))
	}
	return nil
}
