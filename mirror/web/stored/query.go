package stored

import (
	"context"
	"errors"
	"net/http"
	"path"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
)

const queryWait = 10 * time.Second

// Resolve resolves a query such as "v1.8", "main" or a commit hash to a version. It tries the
// stored modules that could contain importPath, longest path first. It asks the upstream only if no
// stored version matches, in which case the result may be a version that is not stored.
func (s *Modules) Resolve(r *http.Request, importPath, query string) (string, error) {
	if err := s.MayRead(r, importPath); err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(r.Context(), queryWait)
	defer cancel()

	for p := importPath; p != "."; p = path.Dir(p) {
		if s.MayRead(r, p) != nil {
			continue
		}

		version, err := s.resolveIn(r.WithContext(ctx), p, query)
		if refused, ok := errors.AsType[*artifact.PolicyError](err); ok && artifact.IsCanonical(refused.Module) {
			return refused.Module.Version, nil // the version's page will show the refusal
		}
		if !artifact.IsAbsent(err) {
			return version, err
		}
	}
	return "", artifact.NotExist("no stored module has %s@%s", importPath, query)
}

// resolveIn resolves a query within one module. It tries the stored versions, and then the upstream.
func (s *Modules) resolveIn(r *http.Request, modulePath, query string) (string, error) {
	all, err := s.Versions(r, modulePath, AllStored)
	if err != nil {
		return "", err
	}
	if len(all) == 0 {
		return "", artifact.NotExist("no version of %s is stored", modulePath)
	}

	offer, err := s.Offer(r, modulePath, func(version string) bool { return matchesQuery(version, query) })
	if err != nil || offer.Shown != "" {
		return offer.Shown, err
	}
	return s.config.Node.Query(r, module.Version{Path: modulePath, Version: query})
}

// matchesQuery reports whether a version matches a query, which may be a prefix such as "v1.8", a
// commit hash, or the version without its "v".
func matchesQuery(version, query string) bool {
	if semver.IsValid(query) {
		return strings.HasPrefix(version, query+".")
	}

	if version == "v"+query {
		return true
	}

	const minHashLen = 7
	commit, err := module.PseudoVersionRev(version)
	if err != nil || len(query) < minHashLen {
		return false
	}
	// A pseudo-version contains an abbreviated hash, so the query may be shorter or longer.
	return strings.HasPrefix(commit, query) || strings.HasPrefix(query, commit)
}
