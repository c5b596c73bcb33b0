package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/replicate/cluster"
)

// BlocksRequest is the body of POST /v1/blocks. Exactly one field is set.
type BlocksRequest struct {
	Recheck string `json:"recheck,omitempty"` // a module path, optionally with "@" and a version
	Confirm bool   `json:"confirm,omitzero"`
}

// The states of a [Block].
const (
	Blocked = "blocked"
	// Pending means that this node refuses the version, but has not yet committed the block for the
	// rest of the cluster.
	Pending = "pending"
	// Suspect means that the upstream reports the version as malware, but the node still serves it.
	// If more than [malware.MaxModules] stored modules are reported at once, the upstream may be at
	// fault, so an operator must confirm the blocks.
	Suspect = "suspect"
)

// Block is a version that the upstream has blocked as malware.
type Block struct {
	Module  string    `json:"module"`
	Version string    `json:"version"`
	State   string    `json:"state"`
	Time    time.Time `json:"time"`
	// Stored is true if the mirror had stored the zip, so clients may already have downloaded it.
	Stored   bool   `json:"stored"`
	Upstream string `json:"upstream"`
	Reason   string `json:"reason"`
}

// BlocksReport is the response body of /v1/blocks.
type BlocksReport struct {
	Blocks []Block `json:"blocks"`
	// Checked is the number of versions that were checked against the upstream for this request.
	Checked int `json:"checked,omitzero"`
	// Warnings explains to the user why Blocks may be incomplete.
	Warnings []string `json:"warnings,omitempty"`
}

var errBlocksOff = fmt.Errorf("this node runs with --no-malware-blocks: %w", artifact.ErrPolicy)

// List returns a [BlocksReport] of the blocked, pending and suspect versions on this node.
func (s *Blocks) List(r Request) (any, error) {
	if s.blocks == nil {
		return nil, errBlocksOff
	}
	return s.report(r.Context())
}

func (s *Blocks) report(ctx context.Context) (BlocksReport, error) {
	var report BlocksReport
	report.Warnings = syncOrWarn(ctx, s.config.Raft)
	state, err := s.blocks.State(ctx)
	report.Blocks = []Block{}

	add := func(b artifact.Block, state string) {
		report.Blocks = append(report.Blocks, Block{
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
			add(b, Pending)
		} else {
			add(b, Blocked)
		}
	}
	for _, b := range state.Suspects {
		add(b, Suspect)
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

// Change handles a [BlocksRequest] and returns the updated list of blocks.
func (s *Blocks) Change(r Request) (_ any, err error) {
	if s.blocks == nil {
		return nil, errBlocksOff
	}

	ctx := r.Context()
	var q BlocksRequest
	if err := r.decode(maxBody, &q); err != nil {
		return nil, err
	}

	checked := 0
	switch {
	case q.Confirm == (q.Recheck != ""):
		return nil, fmt.Errorf("want either recheck or confirm: %w", artifact.ErrBadRequest)
	case q.Confirm:
		err = s.confirm(ctx)
	default:
		checked, err = s.recheck(ctx, q.Recheck)
	}
	if err != nil {
		return nil, err
	}

	if err := s.blocks.Commit(ctx); err != nil {
		return nil, fmt.Errorf("only this node refuses the blocked versions until they are committed: %w", err)
	}

	report, err := s.report(ctx)
	report.Checked = checked
	return report, err
}

// confirm blocks the versions that are in the state [Suspect] on this node.
func (s *Blocks) confirm(ctx context.Context) error {
	if state, err := s.blocks.State(ctx); err == nil && len(state.Suspects) == 0 {
		return fmt.Errorf("this node has no suspects; modmirror cluster status names the node that has: %w",
			artifact.ErrPolicy)
	}
	return s.blocks.Confirm(ctx)
}

// recheck asks the upstream again about the module or version that text names. It returns the
// number of versions checked.
func (s *Blocks) recheck(ctx context.Context, text string) (int, error) {
	m, err := parseModule(text)
	switch {
	case err != nil:
		return 0, badRequest(err)
	case s.checker == nil:
		return 0, fmt.Errorf("this node has no upstream access; ask another node: %w", artifact.ErrPolicy)
	}

	checked, err := s.checker.CheckNow(ctx, m)
	if err == nil && checked == 0 {
		err = fmt.Errorf("%s is neither blocked nor stored as a public version; check its spelling, including capitals: %w",
			m, artifact.ErrPolicy)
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
