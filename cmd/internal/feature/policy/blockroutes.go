package policy

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/replicate/cluster"
)

// List returns an [api.BlocksReport] of the blocked, pending and suspect versions on this node.
func (s *Blocks) List(r api.Request, _ api.None) (api.BlocksReport, error) {
	if s.blocks == nil {
		return api.BlocksReport{}, api.ErrBlocksOff
	}
	return s.report(r.Context())
}

func (s *Blocks) report(ctx context.Context) (api.BlocksReport, error) {
	var report api.BlocksReport
	report.Warnings = syncOrWarn(ctx, s.config.Raft)
	state, err := s.blocks.State(ctx)
	report.Blocks = []api.Block{}

	add := func(b artifact.Block, state string) {
		report.Blocks = append(report.Blocks, api.Block{
			Module:   b.Module.Path,
			Version:  b.Module.Version,
			State:    state,
			Time:     b.Time.Truncate(time.Second),
			Stored:   b.Stored,
			Upstream: b.Source,
			Reason:   b.Reason,
		})
	}
	for _, b := range state.Blocks {
		if slices.Contains(state.Pending, b) {
			add(b, api.Pending)
		} else {
			add(b, api.Blocked)
		}
	}
	for _, b := range state.Suspects {
		add(b, api.Suspect)
	}
	return report, err
}

// syncOrWarn waits until this node has all committed changes. If it cannot, it returns a warning.
func syncOrWarn(ctx context.Context, raft *cluster.RaftLog) []string {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if raft.Sync(ctx) != nil {
		return []string{"this node cannot reach a leader, so the list may be out of date"}
	}
	return nil
}

// Change handles an [api.BlocksRequest] and returns the updated list of blocks.
func (s *Blocks) Change(r api.Request, q api.BlocksRequest) (_ api.BlocksReport, err error) {
	if s.blocks == nil {
		return api.BlocksReport{}, api.ErrBlocksOff
	}

	ctx := r.Context()

	checked := 0
	switch {
	case q.Confirm == (q.Recheck != ""):
		return api.BlocksReport{}, artifact.BadRequest("want either recheck or confirm")
	case q.Confirm:
		err = s.confirm(ctx)
	default:
		checked, err = s.recheck(ctx, q.Recheck)
	}
	if err != nil {
		return api.BlocksReport{}, err
	}

	if err := s.blocks.Commit(ctx); err != nil {
		return api.BlocksReport{}, fmt.Errorf("only this node refuses the blocked versions until they are committed: %w", err)
	}

	report, err := s.report(ctx)
	report.Checked = checked
	return report, err
}

// confirm blocks the versions that are in the state [api.Suspect] on this node.
func (s *Blocks) confirm(ctx context.Context) error {
	if state, err := s.blocks.State(ctx); err == nil && len(state.Suspects) == 0 {
		return artifact.Rejected("this node has no suspects; modmirror cluster status names the node that has them")
	}
	return s.blocks.Confirm(ctx)
}

// recheck asks the upstream again about the module or version that text names. It returns the
// number of versions checked.
func (s *Blocks) recheck(ctx context.Context, text string) (int, error) {
	m, err := parseModule(text)
	switch {
	case err != nil:
		return 0, artifact.BadRequest("%v", err)
	case s.checker == nil:
		return 0, artifact.Rejected("this node has no upstream access; use another node")
	}

	checked, err := s.checker.CheckNow(ctx, m)
	if err == nil && checked == 0 {
		err = artifact.Rejected("%s is neither blocked nor stored as a public version or a followed private one; "+
			"check its spelling, including capitals", m)
	}
	return checked, err
}

func parseModule(text string) (module.Version, error) {
	if strings.Contains(text, "@") {
		return names.ParseVersion(text)
	}
	if path, err := module.UnescapePath(text); err == nil {
		text = path
	}
	return module.Version{Path: text}, module.CheckPath(text)
}
