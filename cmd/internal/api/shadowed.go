package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/shadow"
	"modmirror/replicate/catalog"
)

// Decision is the body of POST /v1/shadowed. With it, an operator declares that [Shadowed] versions
// are the company's own code ("adopted"), or that they are not ("disowned").
type Decision struct {
	// Match contains module patterns, optionally followed by "@" and versions. A Decision that
	// lists no versions never reverses an earlier decision, so adopting a whole organisation cannot
	// bring back code that was disowned.
	Match     string `json:"match"`
	Ownership string `json:"ownership"` // "adopted" or "disowned"
	// By is the name for the audit log. If the request arrives on the client port, the name of the
	// caller's token is used instead.
	By string `json:"by"`
}

// Shadowed is a version that was stored from a public source, but whose path matches a private
// module pattern. It may contain a stranger's code.
type Shadowed struct {
	Module    string `json:"module"`
	Version   string `json:"version"`
	Ownership string `json:"ownership"` // "undecided", "adopted" or "disowned"
}

// ShadowedReport is the response body of /v1/shadowed. For a POST, it lists only the versions that
// the posted [Decision] applied to.
type ShadowedReport struct {
	Versions []Shadowed `json:"versions"`
	// Warnings explains to the user why Versions may be incomplete.
	Warnings []string `json:"warnings,omitempty"`

	Confirmation
}

// ListShadowed returns the stored public versions whose paths match a private module pattern.
func (s *Blocks) ListShadowed(r Request) (any, error) {
	ctx := r.Context()
	warnings := syncOrWarn(ctx, s.config.Raft)
	all, err := s.Shadowed.All(ctx)
	return shadowedReport(all, warnings), err
}

// Decide handles a [Decision] and returns the versions that it applied to.
func (s *Blocks) Decide(r Request) (any, error) {
	ctx := r.Context()
	warnings := syncOrWarn(ctx, s.config.Raft)
	all, err := s.Shadowed.All(ctx)
	if err != nil {
		return nil, err
	}
	var q Decision
	if err := r.decode(maxBody, &q); err != nil {
		return nil, err
	}

	q.By = r.actor(q.By)
	all, err = s.decide(ctx, q, all)
	return shadowedReport(all, warnings), err
}

func shadowedReport(all []shadow.Version, warnings []string) *ShadowedReport {
	report := &ShadowedReport{Versions: []Shadowed{}, Warnings: warnings}
	for _, v := range all {
		report.Versions = append(report.Versions, Shadowed{
			Module:    v.Module.Path,
			Version:   v.Module.Version,
			Ownership: v.Ownership.String(),
		})
	}
	return report
}

// decide commits a decision and returns the versions that it applied to. The given versions must be
// sorted by module path.
func (s *Blocks) decide(ctx context.Context, q Decision, all []shadow.Version) ([]shadow.Version, error) {
	ownership := map[string]artifact.Ownership{"adopted": artifact.Adopted, "disowned": artifact.Disowned}[q.Ownership]
	if ownership == artifact.Undecided || strings.TrimSpace(q.Match) == "" || q.By == "" {
		return nil, fmt.Errorf(`want match, by, and the ownership "adopted" or "disowned": %w`, artifact.ErrBadRequest)
	}
	selector, err := names.ParseSelector(q.Match)
	if err != nil {
		return nil, badRequest(err)
	}

	_, versions, _ := strings.Cut(q.Match, "@")
	chosen := slices.DeleteFunc(all, func(v shadow.Version) bool {
		reversed := v.Ownership != artifact.Undecided && v.Ownership != ownership
		return !selector.Contains(v.Module) || reversed && strings.TrimSpace(versions) == ""
	})
	if len(chosen) == 0 {
		return nil, fmt.Errorf("no undecided public version under a private entry matches %.200q; see modmirror private shadowed, "+
			"and name the version to reverse a decision: %w", q.Match, artifact.ErrPolicy)
	}
	if err := s.checkNotBlocked(ctx, chosen); err != nil && ownership == artifact.Adopted {
		return nil, err
	}

	// Commit in batches, because each Raft command covers a single module and at most
	// catalog.MaxOwnership versions.
	command := catalog.OwnershipCommand{Ownership: ownership, Time: time.Now().UTC().Round(0), By: q.By}
	for i, v := range chosen {
		chosen[i].Ownership = ownership
		command.Path = v.Module.Path
		command.Versions = append(command.Versions, v.Module.Version)
		nextHasSamePath := i+1 < len(chosen) && chosen[i+1].Module.Path == command.Path
		if nextHasSamePath && len(command.Versions) < catalog.MaxOwnership {
			continue
		}
		if err := s.config.Raft.Replica.Blocks.Decide(ctx, command); err != nil {
			return nil, err
		}
		command.Versions = nil
	}

	if err := s.config.Raft.Sync(ctx); err != nil {
		return nil, err
	}
	return chosen, s.Shadowed.Count(ctx)
}

// checkNotBlocked returns an error if one of the versions is blocked as malware. Such a version
// must not be adopted as the company's own code (see [Decision]). It would then count as private,
// and since blocks do not apply to private modules, the mirror would serve it again.
func (s *Blocks) checkNotBlocked(ctx context.Context, versions []shadow.Version) error {
	blocks, err := s.All(ctx)
	for _, b := range blocks {
		if slices.ContainsFunc(versions, func(v shadow.Version) bool { return v.Module == b.Module }) {
			return fmt.Errorf("nothing is adopted: the upstream has blocked %s as malware; disown it first: %w",
				b.Module, artifact.ErrPolicy)
		}
	}
	return err
}
