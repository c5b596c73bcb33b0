package export

import (
	"context"
	"maps"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/auth"
	"modmirror/mirror/guard"
)

const (
	maxSurveys = 8 // maximum number of concurrent Mirror.Survey calls
	// lookupTimeout limits how long those calls may spend querying other hosts during one export.
	lookupTimeout = 10 * time.Minute
)

// findings returns the [guard.Findings] that the importing mirror needs to apply the rules offline.
// It covers all stored modules, because that mirror may have received any of them in an earlier
// bundle. It also counts the modules whose results are incomplete.
func (s *Server) findings(ctx context.Context) (_ map[string]*guard.Findings, partial int, _ error) {
	paths, err := s.Catalog.AllModules(ctx, "")
	if err != nil {
		return nil, 0, err
	}

	all := map[string]*guard.Findings{}
	deadline := time.Now().Add(lookupTimeout)
	var mu sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxSurveys)
	for _, path := range paths {
		if _, err := s.Mirror.Guard().AudienceOf(path); err != nil {
			continue
		}

		g.Go(func() error {
			survey, err := s.Mirror.Survey(auth.OperatorRequest(ctx), path, deadline)

			mu.Lock()
			defer mu.Unlock()
			if survey.Partial {
				partial++
			}
			if found := withoutHolds(survey.Findings); !found.IsZero() {
				all[path] = &found
			}
			return err
		})
	}

	err = g.Wait()
	return all, partial, err
}

// withoutHolds drops the findings that depend on a hold, a rule that refuses a version while it is
// new. When the hold on a security fix expires, the policy may begin to refuse the vulnerable
// version. The air-gapped mirror cannot fetch the fix then, so a build that works today would
// break.
func withoutHolds(f guard.Findings) guard.Findings {
	maps.DeleteFunc(f.Fixes, func(_ string, from time.Time) bool { return !from.IsZero() })
	maps.DeleteFunc(f.Refused, func(_ string, v guard.Verdict) bool { return strings.HasPrefix(v.Rule, "hold ") })
	return f
}
