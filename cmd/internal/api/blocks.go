package api

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/malware"
	"modmirror/mirror/guard/shadow"
	"modmirror/mirror/upstream"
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
	// Suspect means that the version is still served, because the upstream reported more than
	// [malware.MaxModules] stored modules as malware at once.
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

// List returns the blocks that this node knows.
func (s *Blocks) List(r Request) (any, error) {
	if s.blocks == nil {
		return nil, errBlocksOff
	}
	return s.report(r.Context(), 0)
}

func (s *Blocks) report(ctx context.Context, checked int) (BlocksReport, error) {
	report := BlocksReport{Checked: checked}
	report.Warnings = syncWarnings(ctx, s.config.Log)
	state, err := s.blocks.State(ctx)
	report.Blocks = []Block{}

	add := func(b artifact.Block, state string) {
		report.Blocks = append(report.Blocks, Block{b.Module.Path, b.Module.Version, state, b.Time.Truncate(time.Second), b.Stored, b.Source, b.Reason})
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

// syncWarnings waits until this node has all committed changes. If it cannot, it returns a warning.
func syncWarnings(ctx context.Context, log *cluster.RaftLog) []string {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if log.Sync(ctx) != nil {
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
	if err := r.decode(8<<10, &q); err != nil {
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
	return s.report(ctx, checked)
}

func (s *Blocks) confirm(ctx context.Context) error {
	if state, err := s.blocks.State(ctx); err == nil && len(state.Suspects) == 0 {
		return fmt.Errorf("this node has no suspects; modmirror cluster status names the node that has: %w",
			artifact.ErrPolicy)
	}
	return s.blocks.Confirm(ctx)
}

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

// alarmFor is how long a new block of a stored version is reported as a problem.
const alarmFor = 24 * time.Hour

// Problems calls add for each ongoing problem with malware or shadowed versions. The messages never
// contain module names.
func (s *Blocks) Problems(ctx context.Context, add func(kind, format string, args ...any)) {
	if n := s.Shadowed.Undecided(); n > 0 {
		add("shadowed", "public versions under a private entry, which may be a stranger's code: %d; see modmirror private shadowed", n)
	}
	if s.blocks == nil {
		return
	}

	// The error is ignored, because a damaged catalog raises its own alarm.
	state, _ := s.blocks.State(ctx)
	if n := countNew(state.Blocks); n > 0 {
		add("malware", "stored versions that the upstream has blocked as malware within a day: %d; see modmirror blocks and modmirror affected", n)
	}
	if n := len(state.Suspects); n > 0 {
		add("malware-suspects", "the upstream calls over %d stored modules malicious at once, and versions are still served: %d; see modmirror blocks",
			malware.MaxModules, n)
	}

	isStuck := func(b artifact.Block) bool { return b.Stored && time.Since(b.Time) > 10*time.Second }
	if slices.ContainsFunc(state.Pending, isStuck) {
		add("malware-pending", "other nodes may still serve malware: blocks need a quorum and feature level 8; see modmirror blocks")
	}
	if s.checker != nil && s.checker.Failing() {
		add("malware-recheck", "all rechecks for malware have failed for an hour; see the log")
	}
}

func countNew(blocks []artifact.Block) (n int) {
	for _, b := range blocks {
		if b.Stored && time.Since(b.Time) < alarmFor {
			n++
		}
	}
	return n
}

// BlocksConfig configures [Blocks].
type BlocksConfig struct {
	config.Malware
	DataDir  string
	Log      *cluster.RaftLog
	Owners   *cluster.Owners
	Upstream *upstream.List // nil if this node has no upstream access
	Private  *private.List
	Recorder *Recorder
	Logger   *slog.Logger
	Metrics  prometheus.Registerer
}

// Blocks manages the versions that a node blocks as malware. It also tracks [Shadowed] versions.
type Blocks struct {
	Shadowed *shadow.Finder

	config  BlocksConfig
	blocks  *malware.Blocks  // nil if malware blocking is disabled
	checker *malware.Checker // nil if blocking is disabled or there is no upstream access
}

// NewBlocks returns the Blocks of a node. Call it before the upstream is used, and then run [Blocks.Run].
func NewBlocks(c BlocksConfig) *Blocks {
	s := &Blocks{config: c, Shadowed: shadow.NewFinder(c.Log.Replica.Catalog, c.Private)}
	if !c.Off {
		catalog := blocksUnder{c.Log.Replica.Blocks, c.Private}
		s.blocks = malware.NewBlocks(catalog, filepath.Join(c.DataDir, "blocks.json"), c.Private.IsHidden, c.Logger)
	}
	if !c.Off && c.Upstream != nil {
		s.checker = malware.NewChecker(malware.Config{
			Every: c.Every, PerMinute: c.PerMinute, Blocks: s.blocks, Upstream: c.Upstream, Requests: s.requests,
			IsOwner: func() bool { return len(c.Owners.Of("malware").Ahead) == 0 },
			Nodes:   func() int { return 1 + len(c.Log.Members.Others()) },
		})
		c.Upstream.HeedMalware(s.checker.Report)
	}

	s.metrics().MustRegister(c.Metrics)
	return s
}

func (s *Blocks) metrics() *metric.Set {
	set := new(metric.Set)
	gauge := func(name, help string, count func([]artifact.Block) int) {
		set.GaugeFunc(name, help, func() float64 {
			all, err := s.All(context.Background())
			if err != nil {
				return math.NaN()
			}
			return float64(count(all))
		})
	}

	gauge("modmirror_malware_blocks", "Versions that are blocked as malware.",
		func(all []artifact.Block) int { return len(all) })
	gauge("modmirror_malware_new_blocks", "Stored versions that were blocked as malware within the last day.", countNew)
	return set
}

// Run does the background work until ctx ends.
func (s *Blocks) Run(ctx context.Context) {
	var g sync.WaitGroup
	g.Go(func() { s.Shadowed.Watch(ctx, s.config.Logger) })
	if s.blocks != nil {
		g.Go(func() { s.blocks.Run(ctx) })
	}
	if s.checker != nil {
		g.Go(func() { s.checker.Run(ctx) })
	}
	g.Wait()
}

// requests returns the time at which each version was last requested, according to the ledgers of
// all reachable nodes.
func (s *Blocks) requests(ctx context.Context, since time.Time) (map[module.Version]time.Time, error) {
	a, err := s.config.Recorder.who(ctx, ledger.Query{Since: since}, nil, nil)
	last := map[module.Version]time.Time{}
	for _, r := range a.Rows {
		if m := (module.Version{Path: r.Module, Version: r.Version}); r.Last.After(last[m]) {
			last[m] = r.Last
		}
	}
	return last, err
}

// All returns the blocks that are in force on this node.
func (s *Blocks) All(ctx context.Context) ([]artifact.Block, error) {
	if s.blocks == nil {
		return nil, nil
	}
	state, err := s.blocks.State(ctx)
	return state.Blocks, err
}

// ForGuard adapts s to [guard.Blocks]. It returns nil if malware blocking is disabled.
func (s *Blocks) ForGuard() guard.Blocks {
	if s.blocks == nil {
		return nil
	}
	return guardBlocks{s}
}

// blocksUnder wraps the catalog of malware blocks so that its epoch also advances when the private
// entries change. Those entries determine whether a block applies.
type blocksUnder struct {
	malware.Catalog
	entries *private.List
}

func (b blocksUnder) Epoch() uint64 { return b.Catalog.Epoch() + b.entries.Epoch() }

type guardBlocks struct{ s *Blocks }

func (g guardBlocks) Epoch() uint64 { return g.s.blocks.Epoch() }

func (g guardBlocks) Blocks(ctx context.Context) (blocks []guard.Block, err error) {
	all, err := g.s.All(ctx)
	for _, b := range all {
		blocks = append(blocks, guard.Block{Module: b.Module, Reason: b.Reason, Since: b.Time})
	}
	return blocks, err
}
