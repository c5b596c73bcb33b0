package mirror

import (
	"net/http"
	"strings"

	"modmirror/mirror/artifact"
)

// adaptForRenovate adapts a request for a private module to Renovate, which reads the protocol
// differently from the go command:
//
//   - It proposes nothing above @latest, so it needs the highest tag instead of the newest commit.
//   - It requests the info of each tag, only for the date. Publishing a private info would store
//     the zip permanently, so the tag is resolved like a branch. An edge passes that on to its centre
//     with [artifact.QueryHeader].
func (m *Mirror) adaptForRenovate(r *http.Request, req artifact.Request) artifact.Request {
	isRenovate := strings.Contains(strings.ToLower(r.UserAgent()), "renovate")
	if isRenovate && req.Op == artifact.OpLatest {
		req.Tagged = true
	}

	wantsOnlyDate := req.Kind == artifact.Info && (isRenovate || r.Header[artifact.QueryHeader] != nil)
	if !wantsOnlyDate || req.CachedOnly || m.resolver.IsOffline() {
		return req
	}

	// A published version is served from the catalog, because its tag may have moved.
	if man, err := m.fetcher.Lookup(r.Context(), req); err == nil && man.ModSum == "" {
		req.Op, req.Kind = artifact.OpQuery, 0
	}
	return req
}
