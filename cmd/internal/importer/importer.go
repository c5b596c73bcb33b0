// Package importer copies the versions of another store into a running mirror. Package source,
// below it, reads those stores.
//
// The command reads the source, so the node needs no access to it. For each version it sends up to
// three requests to the internal port:
//
//	GET  /v1/import?module=M&version=V          which files are stored, as a [State]
//	POST /v1/import/prepare?module=M&version=V  look up the record, so that no large upload waits
//	POST /v1/import?module=M&version=V&info=50&mod=25&zip=9
//	                                            the body has these files, with these sizes, in order
//
// With "database=NAME&record=400", the body begins with the answer to the version's lookup, which
// the node proves with its stored tiles. That is how the versions of a bundle arrive.
//
// # Batches
//
// Concurrent requests of the first kind travel together, and so do the uploads of small versions:
//
//	POST /v1/import/states
//	POST /v1/import/batch?jobs=16
//
// The body has a line with the query of each request, followed by that request's body. The answer
// has an element for each: [{},{"class":"refused","error":"…"}]. After a fault that may pass, or if
// the node lacks these routes, each request is sent alone.
//
// # Promises
//
//   - The node verifies each file in its gate, and commits the files of a version atomically.
//   - A version in a batch passes the same checks. Its failure does not affect the others.
//   - A stored version never changes. A private version with other content in the source is reported.
//   - The first content of a private version is permanent. So the version is not imported if it is
//     incomplete, or matches none of its go.sum lines.
//   - A module that is private in the mirror, in a backup, or by Config.NoLookup is not looked up in
//     a checksum database.
//   - The source and the target each repeat their own requests after a temporary fault.
//   - A dry run stores nothing, and sends no module name to a checksum database.
//
// The catalog is the only state of an import. After a crash or a full disk, the same command skips
// the stored versions.
package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/importer/source"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/warm/modlist"
)

// Target is the mirror. See [modmirror/mirror/fetch.Importer] for the errors.
type Target interface {
	State(ctx context.Context, mv module.Version) (State, error)
	Prepare(ctx context.Context, mv module.Version) error
	Import(ctx context.Context, o gate.Offer) error
}

// State describes the stored files of a version.
type State struct {
	Private bool   `json:"private"`
	Info    bool   `json:"info"`
	Mod     bool   `json:"mod"`
	Zip     bool   `json:"zip"`
	ModSum  string `json:"modSum"` // "": there is no record
	ZipSum  string `json:"zipSum"`
}

// Config describes an import. All fields are required. The callbacks are called one at a time.
type Config struct {
	Source   source.Source
	Target   Target
	Sums     *modlist.List
	NoLookup string // GONOSUMDB patterns of modules that must not be looked up
	Jobs     int    // versions at a time, apart from those that wait in a batch
	DryRun   bool
	Problem  func(Problem)
	Progress func(done int)
}

// maxFailing is how many modules in a row may be unavailable before the import stops.
const maxFailing = 20

// errNoNode ends an import.
var errNoNode = errors.New("the mirror does not answer")

// run is the state of one import.
type run struct {
	Config
	open sync.Map // maps each module.Version under way to a channel that is closed when it is done

	mu      sync.Mutex // guards all below
	report  Report
	seen    map[module.Version]bool // versions in Sums that the source has
	failing map[string]bool         // modules that failed in a row with temporary errors
}

// Run imports all versions. An error means that it stopped early. The report is valid in both cases.
func Run(ctx context.Context, c Config) (Report, error) {
	start := time.Now()
	r := &run{Config: c, seen: map[module.Version]bool{}, failing: map[string]bool{},
		report: Report{DryRun: c.DryRun, Counts: map[Kind]int{}, Public: map[string]int{}}}

	err := r.importAll(ctx)
	if err == nil {
		err = r.checkUnseen(ctx)
	}

	r.report.Complete, r.report.Seconds = err == nil, time.Since(start).Seconds()
	return r.report, err
}

// maxOpen returns how many versions may be in progress at once. This can exceed Jobs, because a
// version releases its job slot while it waits in a batch.
func (r *run) maxOpen() int {
	if r.Jobs == 1 {
		return 1
	}
	return maxSending * maxBatch
}

func (r *run) importAll(parent context.Context) error {
	g, ctx := errgroup.WithContext(parent)
	g.SetLimit(r.maxOpen())
	jobs := make(task.Semaphore, r.Jobs)

	var listErr error
	for v, err := range r.Source.Versions(ctx) {
		listErr = err
		if err != nil || ctx.Err() != nil {
			break
		}

		end := r.begin(v.Module)
		g.Go(func() error {
			defer end()
			ctx, job, err := fairshare.Hold(ctx, jobs)
			if err != nil {
				return err
			}

			out, err := r.importVersion(ctx, v)
			if err != nil && ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err := r.count(v.Module, out, err); err != nil {
				return err // keep the job slot, so that no further version begins
			}

			job.Leave()
			return nil
		})
	}
	return cmp.Or(g.Wait(), listErr, context.Cause(parent))
}

// begin marks mv as under way, after any earlier import of mv has ended. A source may have a version
// twice, and the second copy must be compared with the stored one.
func (r *run) begin(mv module.Version) (end func()) {
	if earlier, ok := r.open.Load(mv); ok {
		<-earlier.(chan struct{})
	}

	ended := make(chan struct{})
	r.open.Store(mv, ended)
	return func() {
		r.open.Delete(mv)
		close(ended)
	}
}

// count adds the outcome of a version to the report. It returns an error if the import must stop.
func (r *run) count(mv module.Version, out outcome, err error) error {
	switch {
	case errors.Is(err, artifact.ErrNoSpace):
		return fmt.Errorf("the disk of the mirror is full; free space there (%w)", err)
	case errors.Is(err, errNoNode), errors.Is(err, errOldNode),
		errors.Is(err, source.ErrLogin), errors.Is(err, artifact.ErrNoQuorum):
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if r.Sums.Versions[mv] != nil {
		r.seen[mv] = true
	}
	r.report.add(mv, out, err)
	if err != nil {
		kind, reason := classify(err)
		r.problem(kind, mv, reason)
	}
	r.problem(Differs, mv, out.differences...)
	r.Progress(r.report.Versions)

	if !client.IsTemporary(err) {
		clear(r.failing)
		return nil
	}
	r.failing[mv.Path] = true
	if len(r.failing) >= maxFailing {
		return fmt.Errorf("%d modules in a row failed, the last with: %w", maxFailing, err)
	}
	return nil
}

// problem reports a problem of mv for each reason.
func (r *run) problem(kind Kind, mv module.Version, reasons ...string) {
	for _, reason := range reasons {
		r.report.Counts[kind]++
		r.Problem(Problem{Kind: kind, Module: artifact.PlainText(mv.Path), Version: artifact.PlainText(mv.Version),
			Reason: artifact.PlainLine(reason)})
	}
}

// checkUnseen checks the private versions of the go.sum files that the source does not have.
func (r *run) checkUnseen(ctx context.Context) error {
	for _, mv := range r.Sums.Sorted() {
		if r.seen[mv] {
			continue
		}

		switch s, err := r.Target.State(ctx, mv); {
		case IsRefused(err): // clients do not get this module from the mirror
		case err != nil:
			return err
		case !s.Private:
		case s.ZipSum == "":
			r.problem(Missing, mv, "it is in a go.sum, and neither in the source nor in the mirror")
		default:
			differences, _ := r.Sums.Versions[mv].Compare("the mirror", s.ModSum, s.ZipSum)
			r.problem(Differs, mv, differences...)
		}
	}
	return nil
}

// IsRefused reports whether an error of a [Target] means that the mirror does not serve the version.
func IsRefused(err error) bool {
	return errors.Is(err, artifact.ErrPolicy) || errors.Is(err, artifact.ErrBadRequest)
}

// classify returns the kind of problem for err, and its text without the sentinel's suffix.
func classify(err error) (Kind, string) {
	if e, ok := errors.AsType[*KindError](err); ok {
		return e.Kind, e.Reason
	}

	text := err.Error()
	for _, class := range []error{
		artifact.ErrPolicy, artifact.ErrBadRequest, artifact.ErrRefused, artifact.ErrUnavailable, errIncomplete,
	} {
		text = strings.TrimSuffix(text, ": "+class.Error())
	}

	switch {
	case errors.Is(err, errIncomplete):
		return Incomplete, text
	case errors.Is(err, artifact.ErrUnrecorded):
		return Unknown, "the checksum database does not know it"
	case IsRefused(err):
		return Refused, text
	case errors.Is(err, artifact.ErrConflict):
		return Differs, text
	case errors.Is(err, artifact.ErrRefused):
		return Invalid, text
	}
	return Failed, text
}
