package mirror

import (
	"net/http"
	"strings"

	"modmirror/mirror/artifact"
)

// adaptForListers adapts a request for a private module to the programs that only list versions.
// They must not make a tag permanent, and they read the protocol differently from the go command:
//
//   - Only the go command follows a list with a request for the newest go.mod. For other programs,
//     the mirror must not download that version to test for an outage. An edge marks their lists
//     with [artifact.TaggedHeader].
//   - Renovate and mise need the highest tag as @latest, instead of the newest commit.
//   - They request the info of each tag, only for the date. Publishing a private info would store
//     the zip, so the tag is resolved like a branch. An edge passes that on to its centre with
//     [artifact.QueryHeader].
func (m *Mirror) adaptForListers(r *http.Request, req artifact.Request) artifact.Request {
	agent := strings.ToLower(r.UserAgent())
	program, _, _ := strings.Cut(agent, "/")
	isLister := strings.Contains(agent, "renovate") || program == "mise"
	mayBeGo := program == "gocommand" || program == "go-http-client" || program == "modmirror" || program == ""
	if isLister && req.Op == artifact.OpLatest || !mayBeGo && req.Op == artifact.OpList {
		req.Tagged = true
	}

	wantsOnlyDate := req.Kind == artifact.Info && (isLister || r.Header[artifact.QueryHeader] != nil)
	if !wantsOnlyDate || req.CachedOnly || m.resolver.IsOffline() {
		return req
	}

	// A published version is served from the catalog, because its tag may have moved.
	if man, err := m.fetcher.Lookup(r.Context(), req); err == nil && man.ModSum == "" {
		req.Op, req.Kind = artifact.OpQuery, 0
	}
	return req
}
