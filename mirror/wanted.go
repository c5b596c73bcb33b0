package mirror

import (
	"net/http"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
)

// Need is the kind of data that a client requested and an offline mirror could not supply.
type Need string

// The values of [Need].
const (
	NeedZip Need = "zip"
	// NeedMod also covers checksum lookups, because the record is stored together with the go.mod.
	NeedMod Need = "go.mod"
	// NeedAnswer covers version lists, @latest, version queries and .info files. The go command
	// requests these for every prefix of a package path, so the path need not be a module. A
	// request for a list is recorded with the version "latest".
	NeedAnswer Need = "answer"
)

// recordMiss records a request that an offline mirror has answered with 404.
func (m *Mirror) recordMiss(w *response, r *http.Request, at time.Time) {
	mv, need, ok := needOf(r, w.opened)
	if !ok {
		return
	}
	// Some access denials are also sent as 404. Do not record those as missing modules.
	if _, err := m.guard.MayRead(r, mv.Path); err == nil {
		m.config.Ledger.Missed(r, mv, need, at)
	}
}

// needOf returns the version and the [Need] of a request. It returns false for a malformed request,
// and for a cached-only one, which merely tests whether something is stored. If opened is not nil,
// it is what the handler of another route has made of r.
func needOf(r *http.Request, opened *artifact.Request) (mv module.Version, need Need, ok bool) {
	escaped := r.URL.EscapedPath()
	if strings.HasPrefix(escaped, artifact.CachedOnlyPrefix+"/") || artifact.FetchDisabled(r) {
		return mv, "", false
	}

	if strings.HasPrefix(escaped, "/sumdb/") {
		path, _ := artifact.DecodePath(escaped) // if the path is malformed, parseLookup fails below
		_, rest := cutSumDBPath(path)
		mv, err := parseLookup(rest)
		return mv, NeedMod, err == nil && strings.HasPrefix(rest, "lookup/")
	}

	req, err := artifact.ParseRequest(escaped)
	if opened != nil {
		req, err = *opened, nil
	}

	mv = req.Module
	switch {
	case req.Op == artifact.OpList || req.Op == artifact.OpLatest:
		mv.Version = modquery.LatestQuery
	case req.Op == artifact.OpArtifact && req.Kind == artifact.Zip:
		return mv, NeedZip, true
	case req.Op == artifact.OpArtifact && req.Kind == artifact.Mod:
		return mv, NeedMod, true
	}
	return mv, NeedAnswer, err == nil
}
