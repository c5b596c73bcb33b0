package policy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/shadow"
	"modmirror/replicate/catalog"
)

// ListShadowed returns the stored public versions whose paths match a private module pattern.
func (s *Blocks) ListShadowed(r api.Request, _ api.None) (api.ShadowedReport, error) {
	ctx := r.Context()
	warnings := syncOrWarn(ctx, s.config.Raft)
	all, err := s.Shadowed.All(ctx)
	return shadowedReport(all, warnings), err
}

// Decide handles an [api.Decision] and returns the versions that it applied to.
func (s *Blocks) Decide(r api.Request, q api.Decision) (api.ShadowedReport, error) {
	ctx := r.Context()
	warnings := syncOrWarn(ctx, s.config.Raft)
	all, err := s.Shadowed.All(ctx)
	if err != nil {
		return api.ShadowedReport{}, err
	}

	q.By = r.Actor(q.By)
	all, err = s.decide(ctx, q, all)
	return shadowedReport(all, warnings), err
}

func shadowedReport(all []shadow.Version, warnings []string) api.ShadowedReport {
	report := api.ShadowedReport{Versions: []api.Shadowed{}, Warnings: warnings}
	for _, v := range all {
		report.Versions = append(report.Versions, api.Shadowed{
			Module:    v.Module.Path,
			Version:   v.Module.Version,
			Ownership: v.Ownership.String(),
		})
	}
	return report
}

// decide commits a decision and returns the versions that it applied to. The given versions must be
// sorted by module path.
func (s *Blocks) decide(ctx context.Context, q api.Decision, all []shadow.Version) ([]shadow.Version, error) {
	ownership := map[string]artifact.Ownership{"adopted": artifact.Adopted, "disowned": artifact.Disowned}[q.Ownership]
	if ownership == artifact.Undecided || strings.TrimSpace(q.Match) == "" || q.By == "" {
		return nil, fmt.Errorf(`want match, by, and the ownership "adopted" or "disowned": %w`, artifact.ErrBadRequest)
	}
	selector, err := names.ParseSelector(q.Match)
	if err != nil {
		return nil, artifact.BadRequest("%v", err)
	}

	_, versions, _ := strings.Cut(q.Match, "@")
	chosen := slices.DeleteFunc(all, func(v shadow.Version) bool {
		reversed := v.Ownership != artifact.Undecided && v.Ownership != ownership
		return !selector.Contains(v.Module) || reversed && strings.TrimSpace(versions) == ""
	})
	if len(chosen) == 0 {
		return nil, artifact.Rejected("no undecided public version under a private entry matches %.200q; see modmirror private shadowed, "+
			"and name the version to reverse a decision", q.Match)
	}
	if err := s.checkNotBlocked(ctx, chosen); err != nil && ownership == artifact.Adopted {
		return nil, err
	}

	// Commit in batches, because each Raft command covers a single module and at most
	// catalog.MaxOwnership versions.
	command := catalog.OwnershipCommand{Ownership: ownership, Time: s.config.Raft.Replica.Now(), By: q.By}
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
// must not be adopted as the company's own code (see [api.Decision]). It would then count as
// private, and since blocks do not apply to private modules, the mirror would serve it again.
func (s *Blocks) checkNotBlocked(ctx context.Context, versions []shadow.Version) error {
	blocks, err := s.Malware(ctx)
	for _, b := range blocks {
		if slices.ContainsFunc(versions, func(v shadow.Version) bool { return v.Module == b.Module }) {
			return artifact.Rejected("nothing was adopted: the upstream has blocked %s as malware; disown it first",
				b.Module)
		}
	}
	return err
}
