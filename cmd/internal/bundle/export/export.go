// Package export writes bundles from a running mirror.
//
// The command works in three steps, over the internal port:
//
//  1. It finds the versions, and has the node describe them. The node fetches missing files. The
//     small files go to a temporary file, and of a zip only the size and SHA-256 are kept.
//  2. It gets one head of each checksum database, and the tiles for the records. It adds the tiles
//     that connect this head to those of earlier exports.
//  3. It divides the files into parts. For each, it has the node sign the list of contents, and
//     streams the zips into the archive.
//
// # Promises
//
//   - Every file passes the guard, like a client's download. A zip passes it again in step 3.
//   - No file of a private module leaves unless a pattern asks for it.
//   - A bundle gets its name only when it is complete, durable and in the audit.
//   - After a temporary fault, such as a restart of the node, each step goes on where it was.
package export

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/bundle"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/warm"
	"modmirror/mirror/warm/modlist"
	"modmirror/replicate/backup"
)

// Config describes an export.
type Config struct {
	Conn *client.Conn
	File string // must not exist

	Builds    *modlist.List // may be empty
	Platforms []string      // of toolchains
	Since     bundle.ID     // adds the versions that were stored after this export; "": none
	All       bool          // adds all stored versions
	Private   []string      // patterns of the private modules to include
	Rules     bool          // adds the rules, and their advisories

	InnerTrees []int64            // extra tree sizes to include consistency proofs for
	Split      int64              // the largest size of a part, in bytes; 0: no limit
	Recipients *backup.Recipients // nil: no encryption
	TempDir    string
	Jobs       int
	Progress   func(done, total int)
}

// Report is the result of an export.
type Report struct {
	ID         bundle.ID      `json:"id"`
	Files      []string       `json:"files"`
	Key        string         `json:"key"`
	Versions   int            `json:"versions"`
	NoZip      int            `json:"noZip"`
	Private    int            `json:"private"`
	Withheld   int            `json:"withheld"` // stored versions that are private, and match no pattern
	Refused    int            `json:"refused"`  // stored versions that the rules refuse
	Toolchains []string       `json:"toolchains"`
	Bytes      int64          `json:"bytes"`
	Seconds    float64        `json:"seconds"`
	Problems   []warm.Problem `json:"problems"`
}

func (r *Report) count(v version) {
	r.Versions++
	if v.Database == "" {
		r.Private++
	}
	if v.Files[len(v.Files)-1].Offset != onNode {
		r.NoZip++
	} else if name, ok := strings.CutPrefix(v.Module.String(), toolchain+"@v0.0.1-"); ok {
		r.Toolchains = append(r.Toolchains, name)
	}
}

// Print writes the report in human-readable form.
func (r Report) Print(w io.Writer) error {
	var b strings.Builder
	for _, p := range r.Problems {
		fmt.Fprintf(&b, "left out %s: %s\n", module.Version{Path: p.Module, Version: p.Version}, p.Reason)
	}

	fmt.Fprintf(&b, "wrote %s (%s) in %.1f s\n", strings.Join(r.Files, ", "), disk.Size(r.Bytes), r.Seconds)
	fmt.Fprintf(&b, "versions: %d, of which %d private and %d without a zip\n", r.Versions, r.Private, r.NoZip)
	if len(r.Toolchains) > 0 {
		fmt.Fprintf(&b, "toolchains: %s\n", strings.Join(r.Toolchains, ", "))
	}
	if r.Withheld > 0 {
		fmt.Fprintf(&b, "not included: %s; see --with-private\n", artifact.Count(r.Withheld, "private version"))
	}
	if r.Refused > 0 {
		fmt.Fprintf(&b, "not included: %s that the mirror refuses\n", artifact.Count(r.Refused, "zip"))
	}

	fmt.Fprintf(&b, "next export: --since %s\nimport with: --exporter-key %s\n", r.ID, r.Key)
	_, err := io.WriteString(w, b.String())
	return err
}

// run is the state of one export.
type run struct {
	Config
	node      node
	spool     *spool
	report    Report
	selection *selection
	proofs    map[string]*proofs // by checksum database
	tiles     bundle.Index       // of all databases
}

// Run writes a bundle. After an error, it has written nothing.
func Run(ctx context.Context, c Config) (Report, error) {
	start := time.Now()
	f, err := os.CreateTemp(c.TempDir, "modmirror-export-")
	if err != nil {
		return Report{}, fmt.Errorf("%w; name another directory with --temp-dir", err)
	}
	defer os.Remove(f.Name())
	defer f.Close()

	r := &run{Config: c, node: node{c.Conn}, spool: &spool{file: f},
		selection: newSelection(c.TempDir), proofs: map[string]*proofs{}, tiles: bundle.NewIndex(c.TempDir),
		report: Report{Toolchains: []string{}, Problems: []warm.Problem{}}}
	defer r.selection.Close()
	defer r.tiles.Close()

	err = r.export(ctx)
	slices.SortStableFunc(r.report.Problems, func(a, b warm.Problem) int {
		return cmp.Or(strings.Compare(a.Module, b.Module), strings.Compare(a.Version, b.Version))
	})
	r.report.Seconds = time.Since(start).Seconds()
	return r.report, err
}

func (r *run) export(ctx context.Context) error {
	// Fail early if the node cannot sign bundles, before it spends time on fetching.
	if _, err := r.node.state(ctx); err != nil {
		return err
	}
	if err := r.addBuilds(ctx); err != nil {
		return err
	}

	// Read the catalog's time again now that the fetches are done. It goes into the bundle ID, so
	// the next incremental export will not repeat the versions that were just fetched.
	st, err := r.node.state(ctx)
	if err != nil {
		return err
	}
	r.report.ID, r.report.Key = bundle.NewID(st.Through), st.Key

	if err := r.addChanges(ctx); err != nil {
		return err
	}
	if err := r.addLists(ctx); err != nil {
		return err
	}
	if len(r.selection.modules) == 0 && len(r.report.Problems) > 0 {
		p := r.report.Problems[0]
		return fmt.Errorf("there is nothing to export: %s@%s: %s", p.Module, p.Version, p.Reason)
	}

	l := newLayout(r.Split, r.TempDir)
	defer l.files.Close()
	if err := r.layOut(ctx, l, st.Earlier); err != nil {
		return err
	}
	return r.write(ctx, l)
}

func (r *run) problem(mv module.Version, reason string) {
	r.report.Problems = append(r.report.Problems, warm.Problem{Module: artifact.PlainText(mv.Path),
		Version: artifact.PlainText(mv.Version), Reason: artifact.PlainLine(reason)})
}
