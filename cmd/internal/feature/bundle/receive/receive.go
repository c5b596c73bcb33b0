// Package receive imports bundles into a running mirror, or checks them without one.
//
// The command reads the files, and sends each part to the internal port in this order: rules and
// advisories, the head and tiles of each checksum database, versions, lists. Package importer sends
// the versions.
//
// # Promises
//
//   - A public version needs no signature. The node proves its record against a signed tree head,
//     and verifies its files against that record.
//   - Infos, lists, private versions, rules, removals and advisories are used only if the
//     operator's key has signed the list of contents.
//   - A version that is public in the bundle never becomes the content of a private module.
//   - Every step can be repeated. An older bundle never replaces a newer head, list or rule.
//   - Everything that is not imported is reported as a problem.
package receive

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"filippo.io/age"
	"golang.org/x/mod/sumdb/note"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/feature/bundle"
	"modmirror/cmd/internal/feature/importer"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/warm/modlist"
	"modmirror/sumdb"
)

// Config describes an import. The callbacks are called one at a time.
type Config struct {
	Files      []string
	Identities []age.Identity
	Key        string        // the exporter's public key; may be empty
	Conn       *client.Conn  // nil for a dry run
	Databases  []sumdb.Spec  // the checksum databases to trust in a dry run
	Sums       *modlist.List // go.sum lines that private versions must match
	Work       string        // an empty directory for temporary files
	Jobs       int

	Begin    func(file string, c bundle.Contents)
	Problem  func(importer.Problem)
	Progress func(done, total int)
}

// destination receives the contents of a bundle. It is either a running mirror or, in a dry run, a
// [checker] that only verifies them.
type destination interface {
	// state returns the bundle parts that were already imported, and the size of each checksum
	// database's tree.
	state(ctx context.Context) (bundle.ImportState, error)
	// importRules imports the rules and the part's advisory feeds. It returns a value for
	// Report.Rules.
	importRules(ctx context.Context, p *part, offer bundle.RuleOffer) (string, error)
	// importRefusals imports the removals and malware blocks of a bundle without rules.
	importRefusals(ctx context.Context, p *part, offer bundle.RefusalsOffer) error
	// importProofs imports the tree head and tiles of a checksum database. An error aborts the
	// import.
	importProofs(ctx context.Context, p *part, database string) error
	// target returns the [importer.Target] to which the module versions in p are sent.
	target(p *part) importer.Target
	importList(ctx context.Context, l bundle.Listing) error
	// record marks a part as fully imported.
	record(ctx context.Context, p bundle.Part) error
}

// run is the state of one import, which may cover several bundle files.
type run struct {
	Config
	dest destination
	key  note.Verifier // nil if no exporter key was given

	mu     sync.Mutex // guards report.Counts and the callbacks
	report Report
}

// Run imports the bundles in c.Files. It returns an error if the import was aborted. Even then, the
// report describes the work done so far.
func Run(ctx context.Context, c Config) (Report, error) {
	start := time.Now()
	r := &run{Config: c, dest: &checker{databases: c.Databases}}
	if c.Conn != nil {
		r.dest = &node{conn: c.Conn}
	}
	r.report.DryRun = c.Conn == nil
	r.report.Counts = map[importer.Kind]int{}

	err := r.importAll(ctx)
	r.report.Complete = err == nil
	r.report.Seconds = time.Since(start).Seconds()
	return r.report, err
}

// header pairs the name of a bundle file with its CONTENTS header.
type header struct {
	file string
	bundle.Contents
}

func (r *run) importAll(ctx context.Context) (err error) {
	if r.Key != "" {
		if r.key, err = note.NewVerifier(r.Key); err != nil {
			return err
		}
	}

	var all []header
	for _, file := range r.Files {
		c, err := bundle.ReadHeader(file, r.Identities)
		if err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		all = append(all, header{file: file, Contents: c})
	}
	slices.SortStableFunc(all, func(a, b header) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Part, b.Part))
	})

	for _, h := range all {
		if err := r.importFile(ctx, h.file); err != nil {
			return fmt.Errorf("%s: %w", h.file, err)
		}
	}

	st, err := r.dest.state(ctx)
	if err != nil {
		return err
	}
	r.findGaps(all, append(st.Parts, r.report.Bundles...))

	for _, database := range st.LackSecondSignature {
		r.report.Warnings = append(r.report.Warnings, fmt.Sprintf("the newest tree head of %s %s; %s",
			printable.Line(database), sumdb.SecondSignatureCause, sumdb.SecondSignatureRemedy))
	}
	return nil
}

func (r *run) importFile(ctx context.Context, file string) error {
	b, cleanup, err := bundle.OpenFile(ctx, file, r.Identities, r.Work)
	if err != nil {
		return err
	}
	defer cleanup()

	if r.key != nil {
		if err := b.Verify(r.key); err != nil {
			return fmt.Errorf("%w; nothing in it was imported; check --exporter-key, or make a new bundle", err)
		}
	}

	r.Begin(file, b.Contents)
	id := bundle.Part{ID: b.ID, Number: b.Part, Of: b.Parts, Unsigned: r.key == nil}
	r.report.Bundles = append(r.report.Bundles, id)

	names := bundle.NewTable(r.Work)
	defer names.Close()
	p := newPart(r, file, b, names)
	before := r.recoverableProblems()
	if err := p.importAll(ctx); err != nil {
		return err
	}
	if err := p.err(); err != nil {
		return err
	}

	if r.recoverableProblems() > before {
		// Some files were not imported, so do not record the part as complete in the audit log.
		return nil
	}
	return r.dest.record(ctx, id)
}

// recoverableProblems counts the problems that could be fixed by retrying the import or using an
// intact copy of the bundle.
func (r *run) recoverableProblems() int {
	n := r.report.Counts
	return n[Gap] + n[importer.Incomplete] + n[importer.Invalid] + n[importer.Failed]
}

// findGaps reports the parts of the given bundles that have not been imported. For an incremental
// bundle, it also checks the preceding bundle.
func (r *run) findGaps(given []header, imported []bundle.Part) {
	if r.key != nil {
		imported = slices.DeleteFunc(imported, func(p bundle.Part) bool { return p.Unsigned })
	}

	seen := map[bundle.ID]bool{}
	for _, h := range given {
		for _, id := range []bundle.ID{h.Since, h.ID} {
			// A dry run has no mirror to ask whether the preceding bundle was imported.
			cannotKnow := id == h.Since && r.report.DryRun
			if id == "" || seen[id] || cannotKnow {
				continue
			}
			seen[id] = true

			missing, known := missingParts(id, imported)
			switch {
			case !known:
				r.reportProblem(Gap, "bundle "+string(id), fmt.Sprintf("%s builds on it, but this mirror has not imported it, "+
					"or only some of its files; import it, or export with --since an earlier bundle", h.file))
			case len(missing) > 0:
				r.reportProblem(Gap, "bundle "+string(id), "these parts are still missing: "+strings.Join(missing, ", "))
			}
		}
	}
}

// missingParts returns the part numbers of bundle id that are not among the given parts. If none of
// its parts is there, known is false.
func missingParts(id bundle.ID, imported []bundle.Part) (missing []string, known bool) {
	has := map[int]bool{}
	count := 0
	for _, p := range imported {
		if p.ID == id {
			has[p.Number] = true
			count = min(p.Of, bundle.MaxParts)
		}
	}

	for number := 1; number <= count; number++ {
		if !has[number] {
			missing = append(missing, strconv.Itoa(number))
		}
	}
	return missing, count > 0
}

// reportProblem reports a problem with something other than a version, such as a file or a
// database.
func (r *run) reportProblem(kind importer.Kind, subject, reason string) {
	r.addProblem(importer.Problem{Kind: kind, Module: printable.Text(subject), Reason: printable.Line(reason)})
}

func (r *run) addProblem(p importer.Problem) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Counts[p.Kind]++
	r.Problem(p)
}
